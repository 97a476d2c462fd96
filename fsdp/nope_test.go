package fsdp

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// With two stages, the second has attention but never reads positions or the rotary tables.
func TestPipelineStageWithoutRoPEMatchesSingleRank(t *testing.T) {
	for _, seed := range []int{4, 5} { // a Llama, without and with an adapter
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			o, r := randomPipeline(seed, 2)
			o.Model.Family = "smollm3"
			o.Model.RopePattern = "RN"
			checkPipelineStep(t, r, o, nil)
			o.Type = device.BF16
			o.GPU = false
			o.Decoding = Decoding{Seqs: 3, CacheLen: 16, Prefill: 4}
			checkGenerate(t, o, withDiscreteMemory(inProcess(o.Mesh)), r, 7, 0)
		})
	}
}
