package boxes

import (
	"math"
	"slices"
)

// MinIoU is the overlap from which a box is right.
const MinIoU = 0.5

// maxMatched bounds the boxes of each side in one cluster of overlapping boxes. The others match nothing.
const maxMatched = 512

// A match examines at most baseSearch subtrees, and searchPerBox more for each box. Only thousands of boxes that
// overlap each other need more; the remaining expected ones then match nothing.
const baseSearch, searchPerBox = 1 << 22, 64

// Hits pairs each expected box with at most one indexed box of its label, or of any if it has none. It
// returns the most pairs that reach MinIoU.
func (x *Index) Hits(want []Box) int {
	return int(x.match(want, func(iou float64) float64 {
		if iou >= MinIoU {
			return 1
		}
		return 0
	}))
}

// Overlap returns the highest sum of IoUs over such pairs.
func (x *Index) Overlap(want []Box) float64 {
	return x.match(want, func(iou float64) float64 { return iou })
}

// match solves one assignment for each cluster: a connected component of the pairs that have a weight.
func (x *Index) match(want []Box, weigh func(iou float64) float64) (total float64) {
	weight := func(i, j int) float64 {
		if want[i].Label != "" && want[i].Label != x.boxes[j].Label {
			return 0
		}
		return weigh(IoU(want[i], x.boxes[j]))
	}
	n := len(want) // the indexed boxes follow the expected ones
	clusters := newUnionFind(n + len(x.boxes))
	budget := baseSearch + searchPerBox*len(clusters)
	for i := 0; i < n && budget > 0; i++ {
		budget -= x.search(want[i], 0, len(x.boxes), func(j int) {
			if weight(i, j) > 0 {
				clusters.join(i, n+j)
			}
		})
	}
	expected, predicted := make([][]int, n), make([][]int, n) // by the first member of their cluster
	for k := range clusters {
		first := clusters.find(k)
		if k < n {
			expected[first] = append(expected[first], k)
		} else if first < n {
			predicted[first] = append(predicted[first], k-n)
		}
	}
	for first, rows := range expected {
		if columns := predicted[first]; columns != nil {
			total += bestAssignment(min(len(rows), maxMatched), min(len(columns), maxMatched), func(i, j int) float64 {
				return weight(rows[i], columns[j])
			})
		}
	}
	return total
}

// MatchPoints returns the most pairs of an expected and a predicted point that are at most radius apart. Labels count as in Hits.
func MatchPoints(want, got []Point, radius float64) int {
	return int(bestAssignment(min(len(want), maxMatched), min(len(got), maxMatched), func(i, j int) float64 {
		w, g := want[i], got[j]
		if (w.Label == "" || w.Label == g.Label) && math.Hypot(w.X-g.X, w.Y-g.Y) <= radius {
			return 1
		}
		return 0
	}))
}

// unionFind has the parent of each element. The root of a set is its lowest element.
type unionFind []int

func newUnionFind(n int) unionFind {
	u := make(unionFind, n)
	for i := range u {
		u[i] = i
	}
	return u
}

func (u unionFind) find(i int) int {
	for u[i] != i {
		u[i] = u[u[i]]
		i = u[i]
	}
	return i
}

func (u unionFind) join(i, j int) {
	i, j = u.find(i), u.find(j)
	u[max(i, j)] = min(i, j)
}

// bestAssignment returns the highest total weight of a matching of n rows with m columns. It is the
// Hungarian method: each row is added along the cheapest augmenting path, under dual prices.
func bestAssignment(n, m int, weight func(row, column int) float64) (total float64) {
	if n > m {
		return bestAssignment(m, n, func(column, row int) float64 { return weight(row, column) })
	}
	// Column m stands for the row that is being added.
	owner, previous := slices.Repeat([]int{-1}, m+1), make([]int, m)
	rowPrice, columnPrice := make([]float64, n), make([]float64, m+1)
	for owner[m] = 0; owner[m] < n; owner[m]++ {
		slack := slices.Repeat([]float64{math.Inf(1)}, m)
		reached := make([]bool, m+1)
		at := m
		for owner[at] >= 0 {
			row, next := owner[at], -1
			reached[at] = true
			for j := range m {
				if reached[j] {
					continue
				}
				if cost := -weight(row, j) - rowPrice[row] - columnPrice[j]; cost < slack[j] {
					slack[j], previous[j] = cost, at
				}
				if next < 0 || slack[j] < slack[next] || slack[j] == slack[next] && owner[j] < 0 {
					next = j
				}
			}
			step := slack[next]
			for j, isReached := range reached {
				if isReached {
					rowPrice[owner[j]] += step
					columnPrice[j] -= step
				} else {
					slack[j] -= step
				}
			}
			at = next
		}
		for ; at != m; at = previous[at] {
			owner[at] = owner[previous[at]]
		}
	}
	for j, row := range owner[:m] {
		if row >= 0 {
			total += weight(row, j)
		}
	}
	return total
}
