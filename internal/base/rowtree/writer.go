package rowtree

// Writer lays out the trees of one sequence in depth-first order. The caller writes the rows' tokens and
// targets, and calls SetEnds after the last row.
type Writer struct {
	Start []int32 // by row: the first row of its tree
	Pos   []int32 // by row: the number of its ancestors

	rows, root int
}

// Rows returns the number of rows that have been added.
func (w *Writer) Rows() int { return w.rows }

// NewTree makes the next row the first of a tree.
func (w *Writer) NewTree() { w.root = w.rows }

// Branch adds a chain of n rows that continues the first depth rows of the path to the last row.
// It returns the first new row.
func (w *Writer) Branch(depth, n int) (first int) {
	first = w.rows
	for i := range n {
		w.Start[first+i], w.Pos[first+i] = int32(w.root), int32(depth+i)
	}
	w.rows += n
	return first
}

// Path returns the rows at the depths [from, to) of the path to the last row.
func (w *Writer) Path(from, to int) []int {
	path := make([]int, to-from)
	for row := w.rows - 1; to > from; row-- {
		if int(w.Pos[row]) == to-1 {
			to--
			path[to-from] = row
		}
	}
	return path
}

// SetEnds sets the exclusive end of the subtree of each row of pos: the next row that is no deeper.
func SetEnds(end, pos []int32) {
	for k := len(pos) - 1; k >= 0; k-- {
		next := int32(k + 1)
		for int(next) < len(pos) && pos[next] > pos[k] {
			next = end[next]
		}
		end[k] = next
	}
}
