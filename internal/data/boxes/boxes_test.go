package boxes

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestParse(t *testing.T) {
	const cat = "[{cat 1 2 3 4 false}]"
	for text, want := range map[string]string{
		"Here [sic]:\n```json\n[{\"bbox_2d\": [1, 2, 3, 4], \"label\": \"cat\"}]\n```": cat,
		"<|object_ref_start|>cat<|object_ref_end|><|box_start|>(1,2),(3,4)<|box_end|>": cat,
		"<ref>cat</ref><box>(1,2),(3,4)</box>":                                         cat,
		"<object><name>cat</name><box>(1,2),(3,4)</box></object>":                      cat,
		"[1, 2, 3, 4]": "[{ 1 2 3 4 true}]",
		`{"a": [{"label": "dog"}, {"label": "cat", "b": {"bbox_2d": [1, 2, 3, 4]}}]}`: cat,
		`{"x": 1, "y": 2, "width": 2, "height": 2}`:                                   "[{ 1 2 3 4 true}]",
		`{"bbox_2d": [1, 2, 3, 4], "category": "cat", "score": 0.5}`:                  cat,
		`{"bbox_2d": [1, 2, 3, 4], "label": "cat", "type": "animal"}`:                 cat,
		`{"action": "click", "class_id": 7, "bbox_2d": [1, 2, 3, 4]}`:                 "[{7 click 1 2 3 4 false}]",
		`{"bbox_2d": [1, 2, 3]}`:                                                      "[{ 0 0 0 0 false}]",
		`{"bbox_2d": [1, 2, 3, 4], "defect": "cat", "description": "a pet"}`:          cat,
		`{"diagnosis": "cat", "regions": [{"bbox_2d": [1, 2, 3, 4]}]}`:                cat,
		"<|ref|>cat<|/ref|><|det|>[[1, 2, 3, 4]]<|/det|>":                             "[{cat 1 2 3 4 true}]",
		"- cat: [1, 2, 3, 4], big dog [5, 6, 7, 8]":                                   "[{cat 1 2 3 4 true} {big dog 5 6 7 8 true}]",
		"It is [1, 2, 3, 4]":   "[{ 1 2 3 4 true}]",
		"Answer: [1, 2, 3, 4]": "[{ 1 2 3 4 true}]",
		`{"class": "cat", "xmin": 1, "xmax": 3, "ymin": 2, "ymax": 4}`: "[{cat 1 2 3 4 true}]",
		`{"bbox": {"x1": 1, "y1": 2, "x2": 3, "y2": 4}}`:               "[{ 1 2 3 4 true}]",
		`{"top_left": [1, 2], "bottom_right": [3, 4]}`:                 "[{ 1 2 3 4 true}]",
		"<xmin>1</xmin><ymin>2</ymin><xmax>3</xmax><ymax>4</ymax>":     "[{ 1 2 3 4 true}]",
		`<points x1="1" y1="2" x2="3" y2="4">cats</points>`:            "[]",
		"swipe(x1=1, y1=2, x2=3, y2=4)":                                "[]",
		`{"cat": [1, 2, 3, 4], "dog": [[5, 6, 7, 8]]}`:                 "[{cat 1 2 3 4 true} {dog 5 6 7 8 true}]",
		`{"years": [1, 2, 3, 4], "range": [1, 2]}`:                     "[]",
		`[{"bbox_2d": [1, 2, 3, 4]}, {"bb`:                             "[]",
	} {
		if got, _ := Parse(text); fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", text, got, want)
		}
	}
}

func TestOutside(t *testing.T) {
	for text, want := range map[string]float64{
		`{"bbox_2d": [0, 0, 1000, 1000], "total": 5000}`: 0,
		`{"bbox_2d": [40, 900, 520, 1560]}`:              1560,
		`{'point_2d': [-3, 5]}`:                          -3,
		"<box>(1,2),(1200,4)</box> in 2024":              1200,
		`<points x1="1001" y1="4" alt="2024">`:           1001,
	} {
		if got := (Extent{Range, Range}).Outside(coordinates(text)); got != want {
			t.Errorf("%s: got %g, want %g", text, got, want)
		}
	}
}

func TestMatch(t *testing.T) {
	strip := func(label string, from, to float64) Box { return Box{Label: label, X1: from, X2: to, Y2: 1} }
	// Taking the best pair first would leave the second box without a match.
	want, got := []Box{strip("a", 0, 10), strip("a", 4, 12)}, []Box{strip("a", 1, 11), strip("a", 0, 5), strip("b", 4, 12)}
	x := NewIndex(got)
	if hits, sum := x.Hits(want), x.Overlap(want); hits != 2 || math.Abs(sum-(0.5+7.0/11)) > 1e-12 {
		t.Errorf("got %d hits and a sum of %g", hits, sum)
	}
}

func TestBestAssignmentEqualsExhaustiveSearch(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var weights [25]float64
		for i := range weights {
			weights[i] = float64(r.IntN(4))
		}
		n := r.IntN(6)
		m := r.IntN(6)
		weight := func(i, j int) float64 { return weights[5*i+j] }
		var search func(row, used int) float64
		search = func(row, used int) (best float64) {
			if row == n {
				return 0
			}
			for j := range m {
				if used>>j&1 == 0 {
					best = max(best, weight(row, j)+search(row+1, used|1<<j))
				}
			}
			return max(best, search(row+1, used))
		}
		if got, want := bestAssignment(n, m, weight), search(0, 0); got != want {
			t.Fatalf("%d×%d of %v: got %g, want %g", n, m, weights, got, want)
		}
	}
}

func TestIndexScoresMatchOptimalAssignmentOfAllBoxes(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	draw := func() []Box {
		all := make([]Box, r.IntN(25))
		for i := range all {
			x, y := float64(r.IntN(30)), float64(r.IntN(30))
			all[i] = Box{Label: []string{"", "a", "b"}[r.IntN(3)], X1: x, Y1: y, X2: x + float64(r.IntN(16)-1), Y2: y + float64(r.IntN(16))}
		}
		return all
	}
	for range 300 {
		want, got := draw(), draw()
		iou := func(i, j int) float64 {
			if want[i].Label != "" && want[i].Label != got[j].Label {
				return 0
			}
			return IoU(want[i], got[j])
		}
		hits := bestAssignment(len(want), len(got), func(i, j int) float64 { return math.Floor(iou(i, j) + 1 - MinIoU) })
		x := NewIndex(got)
		if sum := bestAssignment(len(want), len(got), iou); x.Hits(want) != int(hits) || math.Abs(x.Overlap(want)-sum) > 1e-9 {
			t.Fatalf("%v and %v: got %d and %g, want %g and %g", want, got, x.Hits(want), x.Overlap(want), hits, sum)
		}
	}
}

func TestSeparateBoxesTakeLogarithmicSearches(t *testing.T) {
	const n = 4096
	for _, width := range []int{1, 64, n} { // a column, a grid and a row
		all := make([]Box, n)
		for i := range all {
			x, y := float64(i%width), float64(i/width)
			all[i] = Box{X1: x, Y1: y, X2: x + 1, Y2: y + 1}
		}
		x, examined := NewIndex(all), 0
		for _, b := range all {
			examined += x.search(b, 0, n, func(int) {})
		}
		if hits := x.Hits(all); hits != n || examined > 64*n {
			t.Errorf("width %d: %d hits, and %d subtrees examined per box", width, hits, examined/n)
		}
	}
}

func TestMatchingOfOverlappingBoxesIsBounded(t *testing.T) {
	const n = 30_000 // all pairs would take many seconds
	want := slices.Repeat([]Box{{Label: "a", X2: 1, Y2: 1}}, n)
	got := slices.Repeat([]Box{{Label: "b", X2: 1, Y2: 1}}, n)
	got[0].Label = "a"
	if hits := NewIndex(got).Hits(want); hits != 1 {
		t.Errorf("got %d hits", hits)
	}
}
