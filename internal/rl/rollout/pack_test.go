package rollout

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// trainedWeights returns the total weight of each target, keyed by the tokens that its row attends to
// and the target. It also checks the positions, and that a recurrent model can run the batches.
func trainedWeights(t *testing.T, s Shape, batches []MicroBatch) map[string]float32 {
	t.Helper()
	weights := map[string]float32{}
	for _, m := range batches {
		for first := 0; first < len(m.IDs); first += s.SeqLen {
			start, end := m.Start[first:][:s.SeqLen], m.End[first:]
			if depth := rowtree.Link(make([]int32, s.SeqLen*rowtree.Columns), start, end); depth > rowtree.MaxDepth {
				t.Fatalf("a sequence needs %d saved states", depth)
			}
			for q := range s.SeqLen {
				var context []int32
				for k := int(start[q]); k <= q; k++ {
					if q < int(end[k]) {
						context = append(context, m.IDs[first+k])
					}
				}
				if pos := int(m.Pos[first+q]); pos != len(context)-1 {
					t.Fatalf("row %d has position %d, and attends to %v", q, pos, context)
				}
				if target := m.Targets[first+q]; target >= 0 {
					weights[fmt.Sprint(append(context, target))] += m.Weights[first+q]
				}
			}
		}
	}
	return weights
}

// pack returns the micro-batches of a single rank.
func (s Shape) pack(groups []Group) ([]MicroBatch, error) {
	return Deal(&fsdp.Options{Seqs: s.Seqs, SeqLen: s.SeqLen}, [][]Group{groups})
}

// dealToRanks returns the micro-batches of each rank, if the ranks have sampled the groups in turn.
func dealToRanks(t testing.TB, s Shape, ranks int, groups []Group) (dealt [][]MicroBatch) {
	byRank := make([][]Group, ranks)
	for i, g := range groups {
		byRank[i%ranks] = append(byRank[i%ranks], g)
	}
	for rank := range ranks {
		batches, err := Deal(&fsdp.Options{Seqs: s.Seqs, SeqLen: s.SeqLen, Mesh: fsdp.Mesh{Across: 1, Within: ranks}, Rank: rank}, byRank)
		if err != nil {
			t.Fatal(err)
		}
		dealt = append(dealt, batches)
		if len(batches) != len(dealt[0]) {
			t.Fatalf("rank %d has %d micro-batches, and rank 0 has %d", rank, len(batches), len(dealt[0]))
		}
	}
	return dealt
}

// checkPack compares the trees of three ranks, and those of one, with one sequence per completion. It returns those of one.
func checkPack(t *testing.T, s Shape, groups ...Group) []MicroBatch {
	t.Helper()
	want := map[string]float32{}
	for _, g := range groups {
		for _, c := range g.Completions {
			for n := 1; n <= len(c.IDs) && c.Trained(); n++ {
				want[fmt.Sprint(slices.Concat(g.Prompt, c.IDs[:n]))] += c.Weights[n-1]
			}
		}
	}
	var batches []MicroBatch
	for _, ranks := range []int{3, 1} {
		batches = slices.Concat(dealToRanks(t, s, ranks, groups)...)
		if got := trainedWeights(t, s, batches); !maps.Equal(got, want) {
			t.Fatalf("%v in %v on %d ranks: the weights are %v, want %v", groups, s, ranks, got, want)
		}
	}
	return batches
}

func TestPackMatchesSeparateCompletions(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		promptLen := 1 + r.IntN(6)
		completionLen := 1 + r.IntN(6)
		size := 2 + r.IntN(8)
		vocab := 2 << r.IntN(5)
		tokens := func(limit int) (ids []int32) {
			for range min(1+r.IntN(2*limit), limit) {
				ids = append(ids, int32(r.IntN(vocab)))
			}
			return ids
		}
		groups := make([]Group, 1+r.IntN(4))
		for i := range groups {
			groups[i].Prompt = tokens(promptLen)
			for range size {
				c := weighted(float32(r.IntN(9)-4), tokens(completionLen)...)
				c.Weights[len(c.IDs)-1] *= 2 // weights may differ by token
				groups[i].Completions = append(groups[i].Completions, c)
			}
		}
		s := Shape{1 + r.IntN(2), promptLen + completionLen - 1 + r.IntN(40)}
		bound := MaxSequences(len(groups), size, promptLen, completionLen, s.SeqLen)
		if n := len(checkPack(t, s, groups...)); (n-1)*s.Seqs >= bound {
			t.Fatalf("%v fill %d micro-batches of %v, but MaxSequences is %d", groups, n, s, bound)
		}
	}
}

func TestPackSharesRowsAndSkipsTies(t *testing.T) {
	tied := Group{[]int32{1, 2}, []Completion{{IDs: []int32{3}}, {IDs: []int32{4}}}}
	g := Group{[]int32{1, 2, 3}, []Completion{
		{IDs: []int32{4, 5}, LogProbs: []float32{-1, -2}, Weights: []float32{1, 1}},
		{IDs: []int32{7}, LogProbs: []float32{-3}, Weights: []float32{-3}},
		{IDs: []int32{4, 6}, LogProbs: []float32{-1, -4}, Weights: []float32{2, 2}},
	}}
	m := checkPack(t, Shape{1, 7}, tied, g)[0]
	if want := []int32{1, 2, 3, 3, 4, 4, 0}; !slices.Equal(m.IDs, want) {
		t.Errorf("the rows are %v, want %v", m.IDs, want)
	}
	if sum, tokens := m.LogProbGap([]float32{0, 0, 3, 1.5, 2, 3.75, 0}); sum != 1.25 || tokens != 5 || m.TargetRows() != 4 {
		t.Errorf("the gap is %v over %d tokens in %d rows, want 1.25 over 5 in 4", sum, tokens, m.TargetRows())
	}
	if n := len(checkPack(t, Shape{1, 5}, g)); n != 2 {
		t.Errorf("the split group takes %d micro-batches, want 2", n)
	}
	if n := len(checkPack(t, Shape{1, 11}, g, Group{[]int32{1, 8, 9}, g.Completions})); n != 1 {
		t.Errorf("groups that fit by sharing their first token take %d micro-batches", n)
	}
	if n := len(checkPack(t, Shape{1, 7}, tied)); n != 0 {
		t.Errorf("a tied group takes %d micro-batches", n)
	}
	if _, err := (Shape{1, 3}).pack([]Group{g}); err == nil || !strings.Contains(err.Error(), "data.sequence_length") {
		t.Errorf("a completion that does not fit: %v", err)
	}
}

func TestPackLimitsSavedStates(t *testing.T) {
	comb, binary := Group{Prompt: []int32{5, 6}}, Group{Prompt: []int32{5, 7, 8}}
	for i := range 20 {
		comb.Completions = append(comb.Completions, weighted(1, append(make([]int32, i), 1)...))
	}
	for i := range 512 {
		binary.Completions = append(binary.Completions, weighted(1, []rune(fmt.Sprintf("%09b", i))...))
	}
	checkPack(t, Shape{1, 1100}, comb, binary)
}

// weighted returns a completion whose tokens all have that weight.
func weighted(weight float32, ids ...int32) Completion {
	return Completion{IDs: ids, Weights: slices.Repeat([]float32{weight}, len(ids))}
}

// The second completion has a longer prompt, whose remainder equals tokens that the first one sampled.
func TestPackGivesMaskedTokensNoTarget(t *testing.T) {
	g := NewGroup([][]int32{{1, 2}, {1, 2, 3}}, []Completion{
		{IDs: []int32{3, 4, 5}, LogProbs: []float32{-1, 0, -2}, Weights: []float32{1, 1, 1}, Masked: []bool{false, true, false}},
		{IDs: []int32{6}, LogProbs: []float32{-3}, Weights: []float32{-2}},
	})
	batches, err := Shape{Seqs: 1, SeqLen: 5}.pack([]Group{g})
	if err != nil || len(batches) != 1 {
		t.Fatalf("got %d micro-batches and %v", len(batches), err)
	}
	m := batches[0]
	if !slices.Equal(m.IDs, []int32{1, 2, 3, 4, 3}) || !slices.Equal(m.Targets, []int32{pack.Masked, 3, pack.Masked, 5, 6}) ||
		!slices.Equal(m.Weights, []float32{0, 1, 0, 1, -2}) ||
		!slices.Equal(m.LogProbs, []float32{0, -1, 0, -2, -3}) || !slices.Equal(m.Leaves[0].Rows, []int{1, 3}) {
		t.Errorf("got %+v", m)
	}
}
