package train

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/model"
)

func TestWidenPrefill(t *testing.T) {
	for _, c := range []struct {
		decoding fsdp.Decoding
		want     int
	}{
		{decode.SingleShape(4096), 512},
		{decode.SingleShape(100), 100},
		{decode.BatchShape(4, 4096), 128},
		{decode.BatchShape(16, 4096), 64},
		{fsdp.Decoding{}, 0},
	} {
		if got := c.decoding.ForGPU().Prefill; got != c.want {
			t.Errorf("%+v: Prefill is %d, want %d", c.decoding, got, c.want)
		}
	}
}

func TestPrefillIsWidenedOnlyOnGPUWithFreeMemory(t *testing.T) {
	shape, _ := model.Builtin("tiny")
	for _, c := range []struct {
		gpu  bool
		free int64
		want int
	}{{true, 1 << 30, 256}, {true, 0, 64}, {false, 1 << 30, 64}} {
		narrow, err := fsdp.NewPlan(fsdp.Options{Model: shape, Type: device.BF16, GPU: c.gpu, Decoding: decode.SingleShape(256)})
		if err != nil {
			t.Fatal(err)
		}
		need, _ := narrow.Apart()
		env := RankEnv{DeviceMemory: &DeviceMemory{Lacks: func(device.Op) error { return nil }}}
		if p, err := env.WidenPrefill(narrow, device.Info{Memory: need + c.free}); err != nil || p.Decoding.Prefill != c.want {
			t.Errorf("%+v: got %+v, %v", c, p.Decoding, err)
		}
	}
}

func TestPipelineStagesChooseTheSamePrefill(t *testing.T) {
	shape, _ := model.Builtin("tiny")
	shape.Layers = 3 // stage 0 has two of them
	stage := func(rank int, d fsdp.Decoding) *fsdp.Plan {
		p, err := fsdp.NewPlan(fsdp.Options{
			Model: shape, Type: device.BF16, GPU: true, Decoding: d,
			Strategy: fsdp.Pipeline, Mesh: fsdp.Mesh{Across: 1, Within: 2}, Rank: rank,
		})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	fullest, _ := stage(0, decode.SingleShape(256).ForGPU()).Apart()
	env := RankEnv{DeviceMemory: &DeviceMemory{Lacks: func(device.Op) error { return nil }}}
	for memory, want := range map[int64]int{fullest: 256, fullest - 1: 64} {
		for rank := range 2 {
			p, err := env.WidenPrefill(stage(rank, decode.SingleShape(256)), device.Info{Memory: memory})
			if err != nil || p.Decoding.Prefill != want || p.Rank != rank {
				t.Errorf("rank %d with %d bytes: got %+v, %v, want a prefill of %d", rank, memory, p.Decoding, err, want)
			}
		}
	}
}

func TestExpertsGetWiderPrefillFromSpareMemory(t *testing.T) {
	dense, _ := model.Builtin("tiny")
	dense.MaxPositions = 8192
	mixture := dense
	mixture.Family, mixture.Experts = "qwen3_moe", model.Experts{Count: 16, Chosen: 2, Width: 16}
	widen := func(o fsdp.Options, spare int64) (narrow, wide *fsdp.Plan) {
		o.Type, o.Decoding = device.F32, decode.SingleShape(8192)
		o.Decoding.Transient = o.Train
		narrow, err := fsdp.NewPlan(o)
		noError(t, err)
		wide, err = RankEnv{SpareBytes: func(*fsdp.Plan) int64 { return spare }}.WidenForExperts(narrow)
		noError(t, err)
		return narrow, wide
	}
	narrow, widest := widen(fsdp.Options{Model: mixture}, 1<<40)
	_, between := widen(fsdp.Options{Model: mixture}, widest.Bytes()-narrow.Bytes()-1)
	_, full := widen(fsdp.Options{Model: mixture}, 0)
	_, withoutExperts := widen(fsdp.Options{Model: dense}, 1<<40)
	got := [...]int{widest.Decoding.Prefill, between.Decoding.Prefill, full.Decoding.Prefill, withoutExperts.Decoding.Prefill}
	if want := [...]int{512, 256, 64, 64}; got != want {
		t.Errorf("the passes have %v rows, want %v", got, want)
	}
	adam := fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8}
	training := fsdp.Options{Model: mixture, Train: true, Seqs: 1, SeqLen: 16, Optimizer: adam}
	if narrow, wide := widen(training, 1<<40); wide.Bytes() > narrow.Bytes()+narrow.Bytes()/1000 {
		t.Errorf("a plan that trains has grown from %d to %d bytes", narrow.Bytes(), wide.Bytes())
	}
}
