package rollout

import (
	"math"
	"slices"
	"testing"
)

func TestClipTreatsCompletionsOfSharedRowSeparately(t *testing.T) {
	completion := func(advantage float32, ids ...int32) Completion {
		return Completion{IDs: ids, LogProbs: []float32{-2, -2}, Weights: []float32{advantage, advantage}}
	}
	// Both begin with token 7, so one row has the advantages 3 and -1.
	batches, err := Shape{Seqs: 1, SeqLen: 8}.pack([]Group{
		{Prompt: []int32{1, 2}, Completions: []Completion{completion(3, 7, 8), completion(-1, 7, 9)}},
	})
	if err != nil {
		t.Fatal(err)
	}
	m, clip := batches[0], Clip{Low: 0.2, High: 0.3}
	shared := slices.Index(m.Targets, 7)
	for _, c := range []struct {
		ratio, weight, loss float64 // of the shared row; the ratios of the others are 1
		low, high           int
	}{
		{1, 2, -2, 0, 0},
		{1.25, 2.5, -2.5, 0, 0},
		{0.85, 1.7, -1.7, 0, 0},
		{1.5, -1.5, 1.5 - 3*1.3, 0, 1},
		{0.75, 2.25, 0.8 - 2.25, 1, 0},
	} {
		losses, weights := slices.Repeat([]float32{2}, 8), slices.Repeat([]float32{1}, 8)
		losses[shared] -= float32(math.Log(c.ratio))
		clip.Weigh(m, losses, weights)
		want := slices.Clone(m.Weights)
		want[shared] = float32(c.weight)
		if !slices.EqualFunc(weights, want, func(a, b float32) bool { return math.Abs(float64(a-b)) < 1e-5 }) {
			t.Errorf("ratio %g: the weights are %v, want %v", c.ratio, weights, want)
		}
		loss := 3.0 - 1 // cancels the second tokens
		low := 0
		high := 0
		for _, leaf := range m.Leaves {
			x, l, h := clip.Measure(leaf, losses)
			loss = loss + x
			low = low + l
			high = high + h
		}
		if math.Abs(loss-c.loss) > 1e-5 || low != c.low || high != c.high {
			t.Errorf("got the loss %g with %d and %d clipped tokens, want %+v", loss, low, high, c)
		}
	}
}
