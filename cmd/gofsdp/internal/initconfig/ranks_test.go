package initconfig

import "testing"

func TestBatchDividesAmongConfiguredRanks(t *testing.T) {
	for ranks, want := range map[int]int{0: 8, 1: 8, 3: 9, 8: 8, 12: 12, 16: 16} {
		s := survey{examples: true, pairs: true, documents: 200, trained: 200, packs: 100, tokens: 50_000, length: 512, ranks: ranks}
		if got := s.schedule().batch; got != want {
			t.Errorf("%d ranks get a batch of %d, want %d", ranks, got, want)
		}
	}
}
