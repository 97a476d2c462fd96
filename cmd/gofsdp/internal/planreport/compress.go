package planreport

import (
	"fmt"
	"io"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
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
func (r *Report) predictCompression(search predict.Search) (gains []compressionGain) {
	step := func(c fsdp.Compression) (seconds float64, ok bool) {
		o := r.plan.Options
		o.Compress = c
		sketch, err := fsdp.Sketch(o)
		if err != nil || search.Fill(sketch) > 1 {
			return 0, false
		}
		return predict.Replay(sketch, search.Hardware, search.RanksPerNode).Step, true
	}
	now, fits := step(r.plan.Compress)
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
	case !fits || r.plan.Mesh.Size() == 1:
	case try(fsdp.Compression{Weights: "int8", Gradients: "int8"}):
		try(fsdp.Compression{Weights: "int4", Gradients: "int8"})
	default:
		try(fsdp.Compression{Weights: "none", Gradients: "int8"})
	}
	return gains
}

func (r *Report) writeCompression(w io.Writer) {
	if len(r.compression) > 0 {
		fmt.Fprintln(w, "Predicted with compression, which changes results slightly:")
	}
	for _, c := range r.compression {
		fmt.Fprintf(w, "  %.2f times as fast with --set %s\n", c.Speedup, strings.Join(c.Set, " --set "))
	}
}
