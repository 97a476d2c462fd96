package episode

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
)

func prompt(tokens int, row string) *data.Prompt {
	return &data.Prompt{PromptIDs: make([]int32, tokens), Row: row}
}

func TestLongestStartsHasLongestPromptAndRow(t *testing.T) {
	all := []*data.Prompt{prompt(1, "{}"), prompt(9, "{}"), prompt(1, `{"page": "text for reset"}`)}
	if got := LongestStarts(all); len(got) != 2 || got[0].Prompt != all[1] || got[1].Prompt != all[2] {
		t.Errorf("got %+v", got)
	}
	if got := LongestStarts(all[:1]); len(got) != 1 {
		t.Errorf("one row gives %d starts", len(got))
	}
}

func TestRowStartsSeedsDependOnContent(t *testing.T) {
	a, b := prompt(1, `{"level": 1}`), prompt(1, `{"level": 2}`)
	first, second := RowStarts([]*data.Prompt{a, b, a}, 8), RowStarts([]*data.Prompt{b, a, a}, 8)
	if first[0] != second[1] || first[1] != second[0] || first[2] != second[2] || first[0].ResetSeed == first[2].ResetSeed {
		t.Errorf("the order of rows must not matter, and copies must differ: got %+v and %+v", first, second)
	}
}
