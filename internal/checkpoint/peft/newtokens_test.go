package peft

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

func TestNewRowsAreMeansOfPiecesAndPaddingIsMeanOfTable(t *testing.T) {
	tables := map[string][]float32{model.EmbedName: {1, 2, 3, 4, 8, 9}, headName: {0, 0, 2, 6, 4, 0}}
	stored := func(param string, first int, dst []float32) { copy(dst, tables[param][first:first+len(dst)]) }
	tokens := NewTokens{3: {0, 1}}
	from, to := model.Config{Vocab: 3, Hidden: 2}, model.Config{Vocab: tokens.Vocab(3), Hidden: 2}
	if to.Vocab != 64 || tokens.Vocab(100) != 100 {
		t.Errorf("a vocabulary of 3 becomes %d, and one of 100 becomes %d", to.Vocab, tokens.Vocab(100))
	}
	read := tokens.Initialize(Reshape(stored, from, to), to)
	for table, added := range map[string][]float32{model.EmbedName: {2, 3, 4, 5, 4}, headName: {1, 3, 2, 2, 2}} {
		want := slices.Concat(tables[table], added)
		for first := range want {
			got := make([]float32, len(want)-first)
			read(table, first, got)
			if !slices.Equal(got, want[first:]) {
				t.Errorf("%s from element %d on is %v, want %v", table, first, got, want[first:])
			}
		}
	}
}
