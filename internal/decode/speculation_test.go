package decode

import (
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
)

func TestFitHalvesRowsUntilThePlanFits(t *testing.T) {
	build := func(o fsdp.Options) (*fsdp.Plan, error) { return &fsdp.Plan{Options: o}, nil }
	for _, c := range []struct {
		gpu                        bool
		seqs, prefill, limit, want int
	}{
		{false, 0, 0, 999, 0},
		{false, 1, 1, 999, 0},
		{false, 1, 64, 999, 8},
		{false, 32, 8, 999, 32},
		{true, 38, 8, 999, 152},
		{true, 38, 2, 999, 76},
		{true, 128, 8, 999, 256},
		{true, 38, 8, 151, 76},
		{true, 100, 8, 127, 100},
		{true, 38, 8, 37, 0},
	} {
		o := fsdp.Options{GPU: c.gpu, Decoding: fsdp.Decoding{Seqs: c.seqs, Prefill: c.prefill}}
		got := 0
		if plan := FitDrafts(o, build, func(p *fsdp.Plan) bool { return p.Decoding.LogitRows <= c.limit }); plan != nil {
			got = plan.Decoding.LogitRows
		}
		if got != c.want {
			t.Errorf("%+v: got %d rows", c, got)
		}
	}
}
