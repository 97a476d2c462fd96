package stepsize

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/model"
)

func TestMaxLengthDecidesBatchesWithoutSearch(t *testing.T) {
	examples := gridExamples(t)
	shape, _ := model.Builtin("qwen3.5-27b")
	builder := predict.NewBuilder(t.Context(), nil)
	for _, ranks := range []int{1, 4, 8, 16} {
		for _, maxLength := range []int{100, gridLength, 1500, 4096} {
			cfg, sources := gridCase{weights: "full", ranks: ranks, limit: 48}.config(t)
			cfg.Data.MaxSequenceLength = maxLength
			r := Run{Config: cfg, Model: shape, Builder: builder, Omitted: Omitted(cfg, sources)}
			want, err := examples.Choose(t.Context(), r)
			must(t, err)
			length := want.Values.Apply(cfg).Data.SequenceLength
			if length > max(maxLength, gridLength) || want.Examples < 32 || want.Examples > 48 {
				t.Errorf("%d ranks, up to %d tokens: got %v", ranks, maxLength, want)
			}
			r.Hardware = hardware.ForGPU("NVIDIA L4")
			r.Memory.GPU = 8 << 30
			got, err := examples.Choose(t.Context(), r)
			must(t, err)
			if got.String() != want.String() {
				t.Errorf("%d ranks, up to %d tokens: got %v on small GPUs, want %v", ranks, maxLength, got, want)
			}
		}
	}
	if built := builder.Built(); built != (predict.Counts{}) {
		t.Errorf("the choices built %+v", built)
	}
}

func TestResumeDerivesBatchAgainAfterMaxLengthChanges(t *testing.T) {
	cfg, sources := gridCase{weights: "all", ranks: 1}.config(t)
	saved := map[string]string{Key: "48", BatchKey: "6", LengthKey: "3648"} // of a release without the key
	for maxLength, want := range map[int]string{0: "6", 2048: ""} {
		cfg.Data.MaxSequenceLength = maxLength
		kept := Omitted(cfg, sources).Kept(cfg, saved, func(key string) bool { return key == MaxLengthKey })
		if kept[BatchKey] != want {
			t.Errorf("up to %d tokens: kept %v, want the batch %q", maxLength, kept, want)
		}
	}
}

func TestMaxLengthWarning(t *testing.T) {
	for _, c := range []struct {
		maxLength, perStep int
		want               string
	}{{0, 0, ""}, {gridLength, 8, ""}, {2048, 0, "has no effect"}, {512, 8, "is below"}} {
		cfg, _ := gridCase{weights: "all", ranks: 1}.config(t)
		cfg.Data.MaxSequenceLength = c.maxLength
		cfg.Train.ExamplesPerStep = c.perStep
		if got := MaxLengthWarning(cfg); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
