package predict

import (
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/model"
)

// singleExamples returns packs that have one example each.
func singleExamples(rows ...int) (packs []packed.Sequence) {
	for _, n := range rows {
		packs = append(packs, packed.Sequence{{Rows: n}})
	}
	return packs
}

func TestLengthsGiveTheBusiestRanksRows(t *testing.T) {
	l := Lengths{SeqLen: 1024, Compacted: true, Steps: [][]packed.Sequence{singleExamples(100, 600, 300, 10), singleExamples(900, 1, 200)}}
	for ranks, want := range map[int][]int{1: {1024, 64, 64, 64, 960, 256, 64, 64}, 2: {640, 64, 960, 64}, 4: {640, 960}} {
		o := &fsdp.Options{
			Seqs: 1, SeqLen: 1024, MicroBatches: 4 / ranks,
			Mesh: fsdp.Mesh{Across: 1, Within: ranks}, GPU: true, SkipPadding: true,
		}
		if got := slices.Concat(l.blockRows(o)...); !slices.Equal(got, want) {
			t.Errorf("the micro-batches of %d ranks run on %v rows, want %v", ranks, got, want)
		}
	}
}

func TestPaddedStepIsPricedAsAShortOne(t *testing.T) {
	src, err := model.Resolve("qwen2.5-0.5b")
	if err != nil {
		t.Fatal(err)
	}
	hw := hardware.ForGPU("NVIDIA L4")
	for _, strategy := range []fsdp.Strategy{fsdp.ShardOptimizer, fsdp.Pipeline} {
		seconds := func(length int, w Workload) float64 {
			plan, err := fsdp.Sketch(fsdp.Options{
				Model: src.Config, Type: device.BF16, Train: true, Seqs: 1, SeqLen: length, HeadRows: 256, MicroBatches: 1,
				Mesh: fsdp.Mesh{Across: 1, Within: 2}, Strategy: strategy, GPU: true, SkipPadding: true,
			})
			if err != nil {
				t.Fatal(err)
			}
			return w.Replay(plan, hw, 2).Compute
		}
		w := Workload{Lengths: &Lengths{SeqLen: 2048, Steps: [][]packed.Sequence{singleExamples(500, 90)}}}
		if got, want := seconds(2048, w), seconds(512, w); math.Abs(got/want-1) > 0.02 {
			t.Errorf("%s: 500 of 2,048 rows compute for %.3g s, and a plan for 512 rows for %.3g s", strategy, got, want)
		}
	}
}
