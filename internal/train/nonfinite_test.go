package train

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestOfAllRanksTheOneThatMetTheNaNFirstSaysWhere(t *testing.T) {
	for _, each := range []bool{true, false} {
		// Each rank has all weights, and one's are spoilt: the others meet a NaN
		// only in the sum of gradients, if at all in the replay.
		s := sharded(fsdp.NoShard)
		s.ReduceEachMicro = each
		_, _, errs, _ := together(t, work(t), 2, s, func(rank int, e *fsdp.Engine) {
			if rank == 1 {
				spoil(t, e, "model.layers.1.mlp.up_proj.weight", 0)
			}
		}, nil)
		var first, other *NotFinite
		if !errors.As(errs[1], &first) || first.Elsewhere || !errors.As(errs[1], new(*device.NotFiniteError)) ||
			!strings.Contains(errs[1].Error(), "block 1, mlp.up") {
			t.Errorf("reduced after each micro-batch %v: the rank that met it says %v", each, errs[1])
		}
		if !errors.As(errs[0], &other) || !other.Elsewhere || other.Step != 1 {
			t.Errorf("reduced after each micro-batch %v: the other says %v", each, errs[0])
		}
	}
}

func TestPipelineNaNNamesBlockAndRank(t *testing.T) {
	testtier.Long(t)
	w, deep := work(t), shape
	w.Train.Batch, w.Train.MicroBatch, deep.Layers = 6, 1, 5
	if err := os.WriteFile(filepath.Join(w.Model, "config.json"), deep.JSON(), 0o666); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		cut     string
		weights map[string]float32
	}{
		{`mlp\.down,`, map[string]float32{"down": float32(math.NaN())}},
		{`mlp\.\w+\.back`, map[string]float32{"up": 0, "gate": 1e30, "down": 1e30}}, // the MLP's output is 0
	} {
		for _, ranks := range []int{2, 3} {
			for block := range deep.Layers {
				w.Train.LoRA = LoRA{}
				if block%2 == 1 {
					w.Train.LoRA = LoRA{Rank: 2, Alpha: 2, Targets: []string{"q_proj"}}
				}
				_, _, errs, _ := together(t, w, ranks, sharded(fsdp.Pipeline), func(_ int, e *fsdp.Engine) {
					for projection, value := range c.weights {
						param := fmt.Sprintf("model.layers.%d.mlp.%s_proj.weight", block, projection)
						if first, n := e.Owned(param); n > 0 {
							if err := e.WriteOwned(param, first, slices.Repeat([]float32{value}, n)); err != nil {
								t.Error(err)
							}
						}
					}
				}, nil)
				for rank, err := range errs {
					want := "the cause is on another rank"
					if rank == block%ranks {
						want = fmt.Sprintf("micro-batch 1: [^;]*block %d, %s", block, c.cut)
					}
					if !regexp.MustCompile(want).MatchString(fmt.Sprint(err)) {
						t.Errorf("block %d, rank %d of %d: got %v, want %q", block, rank, ranks, err, want)
					}
				}
			}
		}
	}
}

func TestStopRequestStopsAllRanksInSameEvaluation(t *testing.T) {
	w := work(t)
	w.Train.EvalEvery = 3
	sums, saw, errs, _ := together(t, w, 2, sharded(fsdp.FullShard), nil, func(rank int, cancel func()) *seen {
		return &seen{stop: func(step int) {
			if rank == 1 && step == 3 {
				cancel() // with the wish for this step told
			}
		}}
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	for rank, s := range sums {
		if !s.Interrupted || s.Steps != 3 || len(saw[rank].evals) > 0 {
			t.Errorf("rank %d: %+v after evaluations %v", rank, s, saw[rank].evals)
		}
	}
}
