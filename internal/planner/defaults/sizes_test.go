package defaults

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSizesAreValidForAnyDataset(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	logUniform := func(limit float64) int64 { return int64(math.Pow(limit, random.Float64())) }
	for range 300 {
		lengths, scale := make([]int64, logUniform(2e4)), logUniform(1e5)
		for i := range lengths {
			lengths[i] = 2 + random.Int64N(scale)
		}
		positions := []int{48, 2048, 131072}[random.IntN(3)]
		s := surveyOf(lengths, random.IntN(2) == 0, true, positions)
		s.own = float64(s.tokens) / float64(s.documents)
		if s.examples {
			s.growForPairs(positions)
		}
		s.packs, s.trained = max(int(s.tokens)/s.length, 1), s.documents
		s.pairs = s.examples
		r, epochLimit := s.schedule(), math.MaxInt
		if s.pairs {
			epochLimit = 2
		} else if s.documents >= 100 {
			epochLimit = 3
		}
		if s.length < 2 || s.length > min(positions, max(LongLength, int(slices.Max(lengths))+lengthUnit)) ||
			r.batch%8 != 0 || r.epochs > epochLimit ||
			r.steps < minTextSteps && (r.epochs < epochLimit || r.batch > minBatch) ||
			r.warmup < 1 || r.warmup > max(r.steps/4, 1) || r.evalEvery < 1 || r.evalEvery > max(r.steps/2, 1) {
			t.Errorf("%d documents of %d tokens with %d positions give length %d and %+v", s.documents, s.tokens, positions, s.length, r)
		}
	}
}

func TestSequenceLength(t *testing.T) {
	many := func(n int, length int64) []int64 { return slices.Repeat([]int64{length}, n) }
	for name, c := range map[string]struct {
		lengths      []int64
		text         bool
		want, longer int
	}{
		"short examples":   {lengths: many(60, 50), want: 64},
		"the longest fits": {lengths: append(many(1000, 700), 1300), want: 1344},
		"long examples":    {lengths: append(many(100, 9000), 17000), want: 17024},
		"beyond the model": {lengths: many(100, 40000), want: 32768, longer: 100},
		"an outlier":       {lengths: append(many(1000, 700), 30000), want: 704, longer: 1},
		"one in few":       {lengths: append(many(60, 50), 30000), want: 64, longer: 1},
		"a long tail":      {lengths: append(many(1000, 700), 1300, 30000), want: 1344, longer: 1},
		"many short texts": {lengths: many(100_000, 50), text: true, want: 512},
		"a book":           {lengths: many(1, 1e7), text: true, want: 2048, longer: 1},
		"a page":           {lengths: many(1, 3000), text: true, want: 64, longer: 1},
	} {
		if s := surveyOf(c.lengths, !c.text, true, 32768); s.length != c.want || s.longer() != c.longer {
			t.Errorf("%s: got length %d with %d longer, want %d with %d", name, s.length, s.longer(), c.want, c.longer)
		}
	}
}

func TestLargeDatasetGetsOneEpochOfLargeSteps(t *testing.T) {
	s := survey{examples: true, pairs: true, documents: 1e6, trained: 980_000, tokens: 5e8, length: 1024, packs: 490_000}
	if got, want := s.schedule(), (schedule{batch: 32, epochs: 1, steps: 15313, warmup: 100, evalEvery: 500}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestHoldoutIsCapped(t *testing.T) {
	for units, want := range map[int64]float64{2000: 0.02, 100_000: 0.02, 300_000: 0.0067, 50_000_000: 0.00004} {
		if got := holdoutOf(units); got != want {
			t.Errorf("%d examples: holdout %v, want %v", units, got, want)
		}
	}
}

func TestEpisodePromptLength(t *testing.T) {
	// With 100 added tokens, the prompts of 120 and 200 would be neither dropped nor short enough.
	if n := episodePromptLength([]int64{110, 220, 300, 900}, 110, 100); n != 320 {
		t.Errorf("got the limit %d, want 320", n)
	}
}
