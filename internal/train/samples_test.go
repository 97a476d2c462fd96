package train

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/train/loader"
	"github.com/gofsdp/gofsdp/model"
)

func TestPlanHasKVCachesForSamples(t *testing.T) {
	cfg, _ := model.Builtin("tiny")
	for _, c := range []struct{ heldOut, ranks, want int }{{0, 1, 0}, {3, 1, 3}, {50, 1, sampleBatch}, {3, 2, 2}, {4, 8, 1}} {
		s := work(t).Train
		s.Batch = 8
		s.MicroBatch = 0
		s.Sample = Sample{HeldOut: c.heldOut}
		o, err := s.OptionsOver(c.ranks, 0, fsdp.Sharding{Strategy: string(fsdp.FullShard)}, cfg, 32)
		if err != nil || o.Decoding.Seqs != c.want || o.Decoding.Transient != (c.want > 0) {
			t.Errorf("%d prompts on %d ranks: got %+v, want %d transient caches (%v)", c.heldOut, c.ranks, o.Decoding, c.want, err)
		}
	}
}

func TestNonFiniteSampleIsNoError(t *testing.T) {
	w := work(t)
	w.Train.Sample = Sample{HeldOut: 1}
	r := open(t, w)
	r.samples.heldOut = []heldOutPrompt{{ids: []int32{1, 2}, maxTokens: 3}}
	fillNaN := func(_ string, _ int, dst []float32) {
		for i := range dst {
			dst[i] = float32(math.NaN())
		}
	}
	if err := loader.WriteShards(r.Engine, r.Plan.Model.Params(), fillNaN, func() {}); err != nil {
		t.Fatal(err)
	}
	if err := r.Engine.Refresh(); err != nil {
		t.Fatal(err)
	}
	if got, err := r.SampleAfter(t.Context(), nil); err != nil || got[0].Tuned.FinishReason != "not_finite" {
		t.Errorf("got %+v, %v", got, err)
	}
}
