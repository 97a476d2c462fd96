package score

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Points returns the points of an answer.
func (a Answer) Points() []boxes.Point {
	_, all := a.shapes()
	return all
}

// equalPoints matches points one to one. An expected point without a label accepts any.
func equalPoints(want, got []boxes.Point) (n int) {
	unmatched := map[boxes.Point]int{}
	for _, p := range want {
		unmatched[p]++
	}
	for _, p := range got {
		if unmatched[p] == 0 {
			p.Label = ""
		}
		if unmatched[p] > 0 {
			unmatched[p]--
			n++
		}
	}
	return n
}

// onlyPoint returns a reply's point, which it may repeat. Guessing several gives none.
func (a Answer) onlyPoint() (_ boxes.Point, ok bool) {
	points := slices.Compact(a.Points())
	if len(points) != 1 {
		return boxes.Point{}, false
	}
	return points[0], true
}

func anyContains(all []boxes.Box, p boxes.Point) bool {
	return slices.ContainsFunc(all, func(b boxes.Box) bool { return b.Contains(p) })
}

// Hit returns 1 if the reply's only point is inside an expected box, and otherwise 0.
func Hit(want, got Answer) float64 {
	if p, ok := got.onlyPoint(); ok && anyContains(want.Boxes(), p) {
		return 1
	}
	return 0
}

// ComparePoints counts the hits on the examples that expect a box. It returns nil if none of their replies is
// a point. influence[i] is how much the accuracy falls without example i.
func ComparePoints(want, got []Answer) (_ *record.PointScore, influence []float64) {
	s := &record.PointScore{}
	expected, hits := make([][]boxes.Box, len(want)), make([]int, len(want))
	var constants []boxes.Point // the candidates for the best constant reply
	for i, w := range want {
		expected[i] = w.Boxes()
		if expected[i] == nil {
			continue
		}
		s.Examples++
		constants = append(constants, expected[i][0].Center())
		if p, ok := got[i].onlyPoint(); ok {
			s.Predicted++
			constants = append(constants, p)
			hits[i] = int(Hit(w, got[i]))
			s.Hits += hits[i]
		}
	}
	if s.Predicted == 0 {
		return nil, nil
	}
	s.Accuracy = ratio(s.Hits, s.Examples)
	for _, p := range constants[:min(len(constants), 2*maxConstantReplies)] {
		n := 0
		for _, e := range expected {
			if anyContains(e, p) {
				n++
			}
		}
		s.Baseline = max(s.Baseline, ratio(n, s.Examples))
	}
	influence = make([]float64, len(want))
	for i := range want {
		if expected[i] != nil {
			influence[i] = s.Accuracy - ratio(s.Hits-hits[i], s.Examples-1)
		}
	}
	return s, influence
}
