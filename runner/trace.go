package runner

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train"
)

func traceWindow(cfg *config.Config) train.Window {
	w, _ := train.ParseWindow(cfg.Run.Trace) // config.Run.Check has run this
	return w
}

// traceSteps enables the rank's trace, if requested. Failing to write it is not fatal.
func (r *rank) traceSteps() {
	r.run.TraceSteps(traceWindow(r.cfg), func(t *record.Trace) {
		t.Ranks[0].Origin = t.Ranks[0].Origin.Add(r.start.ClockOffset)
		if err := record.At(r.start.Dir).WriteTracePart(t); err != nil {
			r.logf("no trace of rank %d: %s", r.start.Rank, oneLine(err))
		}
	})
}

// mergeTrace joins the ranks' traces and prints a summary.
func (c *coordinator) mergeTrace() {
	w, out := traceWindow(&c.spec.Config), c.options.Stdout
	if w == (train.Window{}) {
		return
	}
	switch t, err := c.dir.MergeTrace(); {
	case err != nil:
		fmt.Fprintf(out, "no trace: %s\n", oneLine(err))
	case t == nil:
		fmt.Fprintf(out, "no trace: the run ended before step %d\n", w.First)
	default:
		fmt.Fprint(out, traceTable(t, c.location(record.At("").TraceFile())))
	}
}

// traceTable shows where the time of a trace's steps went, by rank.
func traceTable(t *record.Trace, path string) string {
	var out strings.Builder
	fmt.Fprintf(&out, "trace of %s", text.Count(t.World, "rank"))
	if n := len(t.Ranks); n < t.World {
		fmt.Fprintf(&out, ", of which %d left one", n)
	}
	fmt.Fprintf(&out, ": %s (open it at ui.perfetto.dev)\n", path)
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "rank\tsteps\tseconds/step\tcompute\tall-gather wait\treduce wait\tall-reduce\thost\tlaunch\t\n")
	for _, r := range t.Ranks {
		s := r.Mean()
		fmt.Fprintf(w, "%d\t%d\t%.4g\t", r.Rank, len(r.Steps), s.Seconds)
		for _, share := range []float64{s.Compute, s.Gather, s.Reduce, s.Agree, s.Host, s.Start} {
			fmt.Fprintf(w, "%.1f%%\t", 100*share)
		}
		fmt.Fprintf(w, "\n")
	}
	w.Flush()
	return out.String()
}
