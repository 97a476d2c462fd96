package data

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// Each level extends the prompt of the one before it, like the turns of an agent's trace.
func TestPrefixNestingIsLimitedOnlyForRecurrentModels(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 37))
	var rows, prompt string
	for range rowtree.MaxDepth + 4 {
		prompt += letters(r, 150, 150)
		rows += pairLine(prompt+"?", "a") + pairLine(prompt+"!", "b")
	}
	s := fixture(t, testTemplate, "a.jsonl", rows)
	s.SequenceLength = 8192
	s.SharePrefixes = true
	s.Holdout = 0
	depth := func(d *pack.Dataset) (most int) {
		for k := range d.Packs() {
			p := readWithEnds(d, 0, k)
			most = max(most, rowtree.Link(make([]int32, d.Length()*rowtree.Columns), p.Start, p.End))
		}
		return most
	}
	free, limited := mustOpen(t, s, Options{}).Train, mustOpen(t, s.ForRecurrentModel(true), Options{}).Train
	if !slices.Equal(epochPredictions(t, limited, 0), epochPredictions(t, free, 0)) {
		t.Error("the limit changes the examples")
	}
	if limited.SavedTokens() == 0 || limited.SavedTokens() >= free.SavedTokens() {
		t.Errorf("sharing saves %d tokens with the limit and %d without", limited.SavedTokens(), free.SavedTokens())
	}
	s.Path, s.Sources = nil, []Source{{Path: s.Path, Repeat: 2}}
	for _, d := range []*pack.Dataset{limited, mustOpen(t, s.ForRecurrentModel(true), Options{}).Train} {
		if got := depth(d); got > rowtree.MaxDepth {
			t.Errorf("the packs need %d states, and a plan has %d", got, rowtree.MaxDepth)
		}
	}
}
