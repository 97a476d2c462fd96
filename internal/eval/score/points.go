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

// PointRadius returns the distance within which a point matches an expected one: a twentieth of the largest coordinate,
// whatever its unit. It returns 0 unless most answers have points that are clearly coordinates.
func PointRadius(want []Answer) (radius float64) {
	const radiiPerSide = 20
	n := 0
	for _, w := range want {
		points := w.Points()
		if points == nil || !slices.ContainsFunc(boxes.Find(w.text), boxes.Shape.IsCoordinate) {
			continue
		}
		n++
		for _, p := range points {
			radius = max(radius, p.X/radiiPerSide, p.Y/radiiPerSide)
		}
	}
	if 2*n <= len(want) {
		return 0
	}
	return radius
}

// WithRadius sets the result of PointRadius.
func (a Answer) WithRadius(radius float64) Answer {
	a.radius = radius
	return a
}

// pointsFor returns the points of a reply, labelled as those of want.
func (a Answer) pointsFor(want Answer) []boxes.Point {
	a.classes = want.classes
	return a.Points()
}

// nearPoints returns the points that match one to one, over the number of expected or of predicted ones, whichever is larger.
// If no point is expected, the reply must match.
func nearPoints(want, got Answer) float64 {
	expected := want.Points()
	if expected == nil && Match(want, got) {
		return 1
	}
	return nearShare(expected, got.pointsFor(want), want.radius)
}

func nearShare(want, got []boxes.Point, radius float64) float64 {
	return ratio(boxes.MatchPoints(want, got, radius), max(len(want), len(got), 1))
}

// CompareNearPoints is ComparePoints for answers that are points, with partial credit for those that have several.
func CompareNearPoints(want, got []Answer) (_ *record.PointScore, influence []float64) {
	s, n := &record.PointScore{Examples: len(want), Radius: want[0].radius}, float64(len(want))
	expected, shares := make([][]boxes.Point, len(want)), make([]float64, len(want))
	for i, w := range want {
		expected[i], shares[i] = w.Points(), nearPoints(w, got[i])
		s.Accuracy += shares[i]
		s.Hits += int(shares[i])
		s.Predicted += min(len(got[i].Points()), 1)
	}
	s.Accuracy /= n
	// The constant replies are some of the expected answers and of the model's own.
	for k, count := 0, min(len(want), maxConstantReplies); k < count; k++ {
		row := k * len(want) / count
		for _, reply := range [][]boxes.Point{expected[row], got[row].pointsFor(want[row])} {
			sum := 0.0
			for _, e := range expected {
				sum += nearShare(e, reply, s.Radius)
			}
			s.Baseline = max(s.Baseline, sum/n)
		}
	}
	for _, share := range shares {
		influence = append(influence, (share-s.Accuracy)/max(n-1, 1))
	}
	return s, influence
}
