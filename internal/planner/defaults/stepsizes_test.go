package defaults

import "testing"

func TestBatchDividesAmongConfiguredRanks(t *testing.T) {
	for ranks, want := range map[int]int{0: 8, 1: 8, 3: 9, 8: 8, 12: 12, 16: 16} {
		s := survey{examples: true, pairs: true, documents: 200, trained: 200, packs: 100, tokens: 50_000, length: 512, ranks: ranks}
		if got := s.schedule().batch; got != want {
			t.Errorf("%d ranks get a batch of %d, want %d", ranks, got, want)
		}
	}
}

func TestExpertsGetLargeBatchesIfEnoughStepsRemain(t *testing.T) {
	for packs, want := range map[int]int{200: minBatch, 600: 16, 1200: 32, 5000: 32} {
		s := survey{gathersExperts: true, length: 2048, packs: packs, tokens: int64(2048 * packs), fixed: schedule{epochs: 3}}
		if r := s.schedule(); r.batch != want {
			t.Errorf("%d sequences get a batch of %d, want %d", packs, r.batch, want)
		}
	}
}

func TestExamplesPerStepRule(t *testing.T) {
	for _, c := range []struct {
		rows        int
		prefix, own float64
		want        int
	}{
		{300, 25, 30, 8},
		{2000, 25, 30, 20},
		{2100, 25, 30, 21},
		{50_000, 25, 30, 128},
		{50_000, 0, 1000, 32},
		{1000, 400, 25, 24},
		{300, 400, 25, 16},
		{120, 4000, 25, 12},
	} {
		if got, _ := (survey{trained: c.rows, prefix: c.prefix, own: c.own}).examplesPerStep(); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestMaxExamplesPerStepRule(t *testing.T) {
	for _, c := range []struct{ rows, perStep, ranks, want int }{
		{300, 8, 1, 8},
		{1000, 10, 1, 10},
		{300, 12, 1, 16}, // for a long prefix
		{2000, 20, 1, 24},
		{3000, 90, 1, 96}, // for experts
		{50_000, 128, 1, 500},
		{300, 8, 16, 16},
	} {
		if got, _ := (survey{trained: c.rows}).maxExamplesPerStep(c.perStep, c.ranks); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
