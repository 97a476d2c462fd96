package train

import (
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
)

// dependency is an operation that another had to come after.
type dependency fsdp.TracedRef

func (d *dependency) of(streams []fsdp.TracedStream) *fsdp.TracedOp {
	return &streams[d.Stream].Ops[d.Op]
}

// wait returns what a stream that was free since some time waited for before it
// began op, and from when until when; nil where it waited for nothing. Of several
// dependencies it is the one that ended last.
func (p *part) wait(op *fsdp.TracedOp, free time.Time) (last *dependency, from, until time.Time) {
	from = later(free, op.Queued)
	until = from
	for _, ref := range op.After {
		d := dependency(ref)
		if ended := d.of(p.streams).Ended; ended.After(until) && !ended.After(op.Begun) {
			last, until = &d, ended
		}
	}
	return last, from, until
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// shares returns where the time of a step went. Every moment of it is counted
// once: the stream that computes runs something; or it has nothing from the host,
// which then waits for another stream or does work of its own; or it waits for
// another stream; or it is about to begin.
func (p *part) shares(s span) record.TraceStep {
	var compute, gather, reduce, shift, agree, host, start time.Duration
	streams := map[string]*fsdp.TracedStream{}
	for i := range p.streams {
		streams[p.streams[i].Name] = &p.streams[i]
	}
	empty := func(from, to time.Time) {
		n := to.Sub(from)
		if n <= 0 {
			return
		}
		r := p.busy("reduce", from, to)
		g := min(p.busy("gather", from, to), n-r)
		sh := min(p.busy("shift", from, to), n-r-g)
		reduce = reduce + r
		gather = gather + g
		shift = shift + sh
		host = host + n - r - g - sh
	}
	free := s.begun
	if computing := streams["compute"]; computing != nil {
		for i := range computing.Ops {
			op := &computing.Ops[i]
			if !s.holds(op) {
				continue
			}
			empty(free, earlier(op.Queued, op.Begun))
			dep, from, until := p.wait(op, free)
			if dep != nil {
				waited := until.Sub(from)
				switch purpose(p.streams[dep.Stream].Name, dep.of(p.streams)) {
				case "gather":
					gather += waited
				case "shift": // it may have been queued behind a chunk of the LM head
					r := p.busy("reduce", from, until)
					g := min(p.busy("gather", from, until), waited-r)
					reduce = reduce + r
					gather = gather + g
					shift = shift + waited - r - g
				default:
					reduce += waited
				}
			}
			start += max(op.Begun.Sub(until), 0)
			switch took := op.Ended.Sub(op.Begun); {
			case op.Group == "":
				compute += took
			case op.Cut == "embed.shards": // replaces the wait for the embedding's all-gather
				gather += took
			default:
				agree += took
			}
			free = op.Ended
		}
	}
	empty(free, s.end)
	seconds := s.end.Sub(s.begun).Seconds()
	share := func(d time.Duration) float64 { return d.Seconds() / seconds }
	return record.TraceStep{
		Step: s.step, Seconds: seconds, Compute: share(compute), Gather: share(gather), Reduce: share(reduce),
		Agree: share(agree), Host: share(host), Start: share(start), Shift: share(shift),
	}
}

// purpose returns the first word of the stream's name, except that all-gathers of
// gradients count as "reduce". A pipeline has its shifts and some all-gathers on the reduce stream.
func purpose(stream string, op *fsdp.TracedOp) string {
	kind, _, _ := strings.Cut(stream, " ")
	switch {
	case kind == "gather" && (op.Cut == "reduce" || op.Cut == "embed.rows"):
		return "reduce"
	case kind == "reduce" && (op.Cut == "gather" || op.Cut == "batch.gather"):
		return "gather"
	case op.Cut == "shift":
		return "shift"
	}
	return kind
}

// busy returns how much of an interval any operation with that purpose was running.
func (p *part) busy(kind string, from, to time.Time) (sum time.Duration) {
	var ops []*fsdp.TracedOp
	for _, s := range p.streams {
		i := sort.Search(len(s.Ops), func(i int) bool { return s.Ops[i].Ended.After(from) })
		for ; i < len(s.Ops) && s.Ops[i].Begun.Before(to); i++ {
			if purpose(s.Name, &s.Ops[i]) == kind {
				ops = append(ops, &s.Ops[i])
			}
		}
	}
	slices.SortFunc(ops, func(a, b *fsdp.TracedOp) int { return a.Begun.Compare(b.Begun) })
	for _, op := range ops {
		end := earlier(op.Ended, to)
		sum += max(end.Sub(later(op.Begun, from)), 0)
		from = later(from, end)
	}
	return sum
}
