//go:build sim && cgo && linux

package fsdp

import (
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

func TestDraftsInPipelineOfSimulatedGPUsMatchCPUWithoutDrafts(t *testing.T) {
	prompts := [][][]int32{{{1, 2}, {1, 2}}, {{3}}}
	for i, sample := range []bool{true, false} {
		o := Options{
			Model: withLayers(hybridForGPUs(), 2), Type: device.F32, GPU: true, Mesh: Mesh{1, 2}, Strategy: Pipeline,
			Decoding: Decoding{Seqs: 2, CacheLen: 7, Prefill: 4, Transient: true, Sample: sample},
		}
		want := runEpisodes(t, o, nil, prompts, true, nil)
		o.Decoding.LogitRows = 6
		onGPUs(t, 2, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
			var computed, accepted int64
			for rank, got := range runEpisodes(t, o, g.setup(t, o.Mesh), prompts, true, scripted(o, want, 0.55)) {
				if !reflect.DeepEqual(got.Tokens, want[rank].Tokens) {
					t.Errorf("rank %d generated %v, want %v", rank, got.Tokens, want[rank].Tokens)
				} else if d := relative(slices.Concat(got.Values...), slices.Concat(want[rank].Values...), 0); !(d < 1e-4) {
					t.Errorf("rank %d: the logits or log-probabilities differ by %.2g", rank, d)
				}
				computed += got.computed
				accepted += got.accepted
			}
			if accepted == 0 || accepted == computed {
				t.Errorf("%d of %d drafts were accepted, want some", accepted, computed)
			}
		})
	}
}
