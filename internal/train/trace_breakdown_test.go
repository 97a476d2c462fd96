package train

import (
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestTraceSharesFollowPurposeNotStream(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	op := func(cut, group string, from, to int64, after ...fsdp.TracedRef) fsdp.TracedOp {
		return fsdp.TracedOp{Cut: cut, Group: group, Queued: at(0), Begun: at(from), Ended: at(to), After: after}
	}
	p := part{streams: []fsdp.TracedStream{
		{Name: "compute", Ops: []fsdp.TracedOp{op("embed.shards", "within", 0, 1), op("embed.rows", "", 3, 6, fsdp.TracedRef{Stream: 1})}},
		{Name: "gather", Ops: []fsdp.TracedOp{op("embed.rows", "within", 1, 3), op("reduce", "within", 6, 10)}},
	}}
	want := record.TraceStep{Seconds: 10, Gather: 0.1, Compute: 0.3, Reduce: 0.6}
	if got := p.shares(span{begun: at(0), end: at(10)}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	p = part{streams: []fsdp.TracedStream{
		{Name: "compute", Ops: []fsdp.TracedOp{op("mlp.up", "", 0, 1), op("mlp.up", "", 6, 8, fsdp.TracedRef{Stream: 1, Op: 1})}},
		{Name: "reduce", Ops: []fsdp.TracedOp{op("gather", "within", 0, 3), op("shift", "within", 3, 6), op("shift", "within", 8, 9), op("reduce.chunk", "within", 9, 10)}},
	}}
	want = record.TraceStep{Seconds: 10, Gather: 0.2, Compute: 0.3, Shift: 0.4, Reduce: 0.1}
	if got := p.shares(span{begun: at(0), end: at(10)}); got != want {
		t.Errorf("pipeline: got %+v, want %+v", got, want)
	}
}
