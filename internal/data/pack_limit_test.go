package data

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/batch/balance"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// dealtPredictions is epochPredictions for steps of six packs that are dealt to three ranks.
func dealtPredictions(t *testing.T, set *pack.Dataset) (all []string) {
	var packs []packed.Sequence
	for k := range set.Packs() {
		packs = append(packs, set.PackExamples(0, k))
	}
	grid := balance.Grid{Ranks: 3, MicroBatches: 1, Seqs: 2, SeqLen: set.Length()}
	dst := readWithEnds(set, 0, 0)
	for step := range slices.Chunk(packs, 6) {
		for _, examples := range slices.Concat(grid.Packs(step, true)...) {
			set.ReadExamples(examples, dst)
			all = append(all, predictions(t, dst)...)
		}
	}
	slices.Sort(all)
	return all
}

func TestLimitExamplesKeepsEveryPrediction(t *testing.T) {
	testtier.Long(t)
	r := rand.New(rand.NewPCG(6, 7))
	systems, passages := []string{letters(r, 20, 30), letters(r, 20, 30)}, make([]string, 12)
	for i := range passages {
		passages[i] = letters(r, 50, 70)
	}
	chats := repeatRows(90, func(i int) string {
		return chatLine(systems[i%2], passages[r.IntN(len(passages))]+letters(r, 2, 9), letters(r, 1, 6))
	}) + chatLine("", letters(r, 330, 330), "long")
	turns := repeatRows(40, func(i int) string { // some are split
		return turnsRow(letters(r, 2, 9), letters(r, 1, 20+i*4)+"|"+letters(r, 1, 6),
			letters(r, 2, 9), letters(r, 1, 20+i*4)+"|"+letters(r, 1, 6)) + "\n"
	})
	pairs := repeatRows(50, func(i int) string {
		return fmt.Sprintf(`{"prompt":%q,"chosen":"y%s","rejected":"n%s"}`+"\n",
			passages[i%5]+letters(r, 1, 9), letters(r, 1, 9), letters(r, 1, 9))
	})
	mixed := chatSettings(t, "latest", turns)
	mixed.Sources = []Source{
		{Path: mixed.Path},
		{Path: rowSettings(t, "b.jsonl", chats).Path, Repeat: 2},
		{Path: rowSettings(t, "a.txt", strings.Repeat("x", 900)).Path},
	}
	mixed.Path = nil
	o := qwenOptions(t)
	for name, s := range map[string]Settings{
		"chats": chatSettings(t, "latest", chats), "chat trees": chatSettings(t, "latest", turns),
		"pairs": pairSettings(t, "a.jsonl", pairs), "sources": mixed,
	} {
		s.SequenceLength = 320
		for _, s.SharePrefixes = range []bool{false, true} {
			d := mustOpen(t, s, o)
			want := epochPredictions(t, d.Train, 0)
			for _, limit := range []int{1, 2, 3, 7} {
				limited, err := d.Repack(t.Context(), s.SequenceLength)
				must(t, err)
				set := limited.Train
				set.LimitExamples(limit)
				if !slices.Equal(epochPredictions(t, set, limit), want) {
					t.Errorf("%s, sharing %v: a limit of %d changes the predictions", name, s.SharePrefixes, limit)
				}
				if !slices.Equal(dealtPredictions(t, set), want) {
					t.Errorf("%s, sharing %v, limit %d: dealing changes the predictions", name, s.SharePrefixes, limit)
				}
				var filled int64
				for k := range set.Packs() {
					filled += int64(set.Filled(0, k))
					if set.Examples(0, k) > limit || set.Valid(0, k) == 0 {
						t.Errorf("%s: pack %d has %d examples and %d targets, with a limit of %d", name, k, set.Examples(0, k), set.Valid(0, k), limit)
					}
				}
				if want := set.Tokens() - set.SavedTokens(); filled != want {
					t.Errorf("%s: a limit of %d fills %d positions, want %d", name, limit, filled, want)
				}
				must(t, limited.Close())
			}
		}
	}
}

func TestLimitExamplesFillsPacksAndSharesPrefixes(t *testing.T) {
	r := rand.New(rand.NewPCG(8, 9))
	system := letters(r, 100, 100)
	rows := repeatRows(200, func(int) string { return chatLine(system, letters(r, 2, 9), letters(r, 1, 4)) })
	full, d := openShared(t, rows, 1024).Train, openShared(t, rows, 1024).Train
	d.LimitExamples(200)
	for k := range full.Packs() {
		if !slices.Equal(readWithEnds(d, 1, k).IDs, readWithEnds(full, 1, k).IDs) {
			t.Errorf("a limit that no pack reaches changes pack %d", k)
		}
	}
	d.LimitExamples(8)
	if d.Packs() > 26 || d.SavedTokens() < int64(100*(200-d.Packs())) {
		t.Errorf("200 examples take %d packs, and sharing saves %d tokens", d.Packs(), d.SavedTokens())
	}
}
