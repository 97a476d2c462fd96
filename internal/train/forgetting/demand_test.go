package forgetting

import (
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

func TestDemandEnlargesDecoding(t *testing.T) {
	for name, c := range map[string]struct {
		demand     Demand
		from, want [2]int // batch and cache length
	}{
		"replay beside samples": {Demand{80, true, 16}, [2]int{1, 512}, [2]int{16, 512}},
		"long sequences":        {Demand{80, true, 16}, [2]int{1, 8192}, [2]int{2, 8192}},
		"replay beside a task":  {Demand{80, true, 16}, [2]int{16, 8192}, [2]int{16, 8192}},
		"long system prompt":    {Demand{300, false, 16}, [2]int{4, 64}, [2]int{4, 300}},
		"beyond the positions":  {Demand{9000, false, 16}, [2]int{4, 64}, [2]int{4, 8192}},
	} {
		o := fsdp.Options{
			Model:    model.Config{MaxPositions: 8192},
			Decoding: fsdp.Decoding{Seqs: c.from[0], CacheLen: c.from[1], Prefill: 8},
		}
		c.demand.Apply(&o)
		if got := [2]int{o.Decoding.Seqs, o.Decoding.CacheLen}; got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
