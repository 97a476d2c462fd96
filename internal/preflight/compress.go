package preflight

import (
	"fmt"
	"io"
	"iter"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
)

// minCompressionGain is the predicted speedup from which the report mentions compression.
const minCompressionGain = 1.05

// compressionGain is the predicted effect of compression on the run's plan.
type compressionGain struct {
	Set     []string `json:"set"` // KEY=VALUE
	Speedup float64  `json:"speedup"`
}

// predictCompression tries the formats that the run's plan supports and has memory for. It compares
// sketches, which are cheap and err alike.
func predictCompression(plan *fsdp.Plan, search predict.Search) (gains []compressionGain) {
	if plan.Strategy == fsdp.Pipeline { // it rejects compression
		return nil
	}
	step := func(c fsdp.Compression) (seconds float64, ok bool) {
		o := plan.Options
		o.Compress = c
		sketch, err := fsdp.Sketch(o)
		if err != nil || search.Fill(sketch) > 1 {
			return 0, false
		}
		return search.Workload().Replay(sketch, search.Hardware, search.RanksPerNode).Step, true
	}
	now, fits := step(plan.Compress)
	try := func(c fsdp.Compression) bool {
		seconds, ok := step(c)
		if !ok || now/seconds < minCompressionGain {
			return ok
		}
		const key = "scaling.sharding.compress."
		set := []string{key + "gradients=" + c.Gradients}
		if c.Weights != "none" {
			set = append(set, key+"weights="+c.Weights)
		}
		gains = append(gains, compressionGain{set, now / seconds})
		return true
	}
	switch {
	case !fits || plan.Mesh.Size() == 1:
	case try(fsdp.Compression{Weights: "int8", Gradients: "int8"}):
		try(fsdp.Compression{Weights: "int4", Gradients: "int8"})
	default:
		try(fsdp.Compression{Weights: "none", Gradients: "int8"})
	}
	return gains
}

// Compressed yields the job with each compression that speeds up its plan, from the mildest on,
// and the assignments that select it.
func Compressed(job jobtime.Job) iter.Seq2[[]string, jobtime.Job] {
	return func(yield func([]string, jobtime.Job) bool) {
		search, err := job.Search()
		if err != nil {
			return
		}
		for _, gain := range predictCompression(job.Chosen.Plan, search) {
			faster := job
			faster.Chosen.Prediction.Step /= gain.Speedup
			if !yield(gain.Set, faster) {
				return
			}
		}
	}
}

func (r *Report) writeCompression(w io.Writer) {
	if len(r.compression) > 0 {
		fmt.Fprintln(w, "Predicted with compression, which changes results slightly:")
	}
	for _, c := range r.compression {
		fmt.Fprintf(w, "  %.2f times as fast with --set %s\n", c.Speedup, strings.Join(c.Set, " --set "))
	}
}
