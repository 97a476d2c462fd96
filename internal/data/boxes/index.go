package boxes

import (
	"cmp"
	"slices"
)

// Index finds the boxes that overlap another one. It is a bounding volume hierarchy: a query takes
// logarithmic time if few boxes overlap.
type Index struct {
	// boxes is an implicit binary tree. The root of a range is its middle, and the halves are its subtrees.
	boxes  []Box
	bounds []Box // of the subtree of each root
}

// NewIndex copies the boxes that have an area; the others overlap nothing.
func NewIndex(all []Box) *Index {
	x := &Index{boxes: slices.DeleteFunc(slices.Clone(all), func(b Box) bool { return !(b.Area() > 0) })}
	x.bounds = make([]Box, len(x.boxes))
	x.build(0, len(x.boxes))
	return x
}

func (x *Index) build(from, to int) {
	if from == to {
		return
	}
	boxes := x.boxes[from:to]
	bounds := boxes[0]
	lastX, lastY := bounds.X1, bounds.Y1 // the largest top left corner
	for _, b := range boxes {
		bounds = Box{X1: min(bounds.X1, b.X1), Y1: min(bounds.Y1, b.Y1), X2: max(bounds.X2, b.X2), Y2: max(bounds.Y2, b.Y2)}
		lastX, lastY = max(lastX, b.X1), max(lastY, b.Y1)
	}
	if lastX-bounds.X1 >= lastY-bounds.Y1 {
		slices.SortFunc(boxes, func(a, b Box) int { return cmp.Compare(a.X1, b.X1) })
	} else {
		slices.SortFunc(boxes, func(a, b Box) int { return cmp.Compare(a.Y1, b.Y1) })
	}
	root := (from + to) / 2
	x.bounds[root] = bounds
	x.build(from, root)
	x.build(root+1, to)
}

// search calls visit with the position of each box in [from, to) that overlaps b. It returns the number
// of subtrees that it examined.
func (x *Index) search(b Box, from, to int, visit func(int)) (examined int) {
	if from == to {
		return 0
	}
	root := (from + to) / 2
	if !intersects(b, x.bounds[root]) {
		return 1
	}
	if intersects(b, x.boxes[root]) {
		visit(root)
	}
	return 1 + x.search(b, from, root, visit) + x.search(b, root+1, to, visit)
}

func intersects(a, b Box) bool { return a.X1 < b.X2 && b.X1 < a.X2 && a.Y1 < b.Y2 && b.Y1 < a.Y2 }
