package hf_test

import (
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/model"
)

func TestStochasticExportKeepsSmallUpdates(t *testing.T) {
	cfg, _ := model.Builtin("tiny")
	cfg.Vocab, cfg.Layers = 5000, 1 // the embedding has several chunks
	const update = 0x1p-10          // an eighth of a bf16 step at 1
	embedding := func(stochastic bool) []float32 {
		x := hf.Export{Config: cfg, Type: safetensors.BF16, Stochastic: stochastic}
		x.Weight = func(_ string, first int, dst []float32) error {
			for i := range dst {
				dst[i] = 1 + float32((first+i)%2)*update
			}
			return nil
		}
		w, err := hf.OpenWeights(written(t, x), cfg)
		check(t, err)
		defer w.Close()
		values := make([]float32, cfg.Vocab*cfg.Hidden)
		w.Read(model.EmbedName, 0, values)
		return values
	}
	for stochastic, want := range map[bool]float64{false: 0, true: 1} {
		values, gain := embedding(stochastic), 0.0
		for i := 0; i < len(values); i += 2 {
			if values[i] != 1 {
				t.Fatalf("stochastic %v: element %d was a bf16 number, and became %v", stochastic, i, values[i])
			}
			gain += float64(values[i+1]-1) / update * 2 / float64(len(values))
		}
		if math.Abs(gain-want) > 0.02 {
			t.Errorf("stochastic %v: the file keeps %.3f of the update, want %v", stochastic, gain, want)
		}
		if stochastic && (!slices.Equal(values, embedding(true)) || slices.Equal(values[:1000], values[1<<18:][:1000])) {
			t.Error("the random bits are not a function of the index alone")
		}
	}
}
