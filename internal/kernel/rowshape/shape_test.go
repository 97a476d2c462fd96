package rowshape

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestChoose(t *testing.T) {
	g := Grid{Full: Shape{4, 500}, Step: 64, MinSaving: 1.0 / 16}
	for _, c := range []struct {
		filled []int
		want   Shape
	}{
		{[]int{0, 0, 0, 0}, Shape{1, 64}},
		{[]int{65, 0, 0, 0}, Shape{1, 128}},
		{[]int{499, 0, 0, 0}, Shape{1, 500}},
		{[]int{0, 0, 0, 10}, Shape{1, 64}},
		{[]int{300, 300, 0, 40}, Shape{1, 640}},
		{[]int{500, 490, 480, 0}, Shape{3, 500}},
		{[]int{470, 470, 470, 470}, Shape{4, 500}},
	} {
		if got := g.Choose(g.Measure(c.filled)); got != c.want {
			t.Errorf("%v runs as %v, want %v", c.filled, got, c.want)
		}
	}
}

func TestChosenShapesAreListedAndCoverTheRows(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		full := Shape{1 + r.IntN(1+r.IntN(100)), 1 + r.IntN(3000)}
		g := Grid{full, CoarseStep(full), 1.0 / 16}
		filled, least := make([]int, 1+r.IntN(full.Seqs)), r.IntN(full.Len)
		total := 0
		for i := range filled {
			filled[i] = full.Len - r.IntN(full.Len-least)
			total += filled[i]
		}
		usage := g.Measure(filled)
		s := g.Choose(usage)
		covers := s.Seqs == 1 && s.Len >= total || s.Len == full.Len && s.Seqs >= len(filled)
		if !covers || !slices.Contains(g.Shapes(), s) || max(usage.Seqs, usage.Rows) > MaxSizes {
			t.Fatalf("%v of %+v has the usage %+v and the shape %v", filled, g, usage, s)
		}
	}
}
