package rowtree

import (
	"slices"
	"testing"
)

func TestWriterLaysOutTrees(t *testing.T) {
	w := Writer{Start: make([]int32, 9), Pos: make([]int32, 9)}
	w.Branch(0, 4)
	w.Branch(2, 2)
	if path := w.Path(1, 4); !slices.Equal(path, []int{1, 4, 5}) {
		t.Errorf("the path to the second leaf is %v", path)
	}
	w.Branch(1, 1)
	w.NewTree()
	if first := w.Branch(0, 2); first != 7 || w.Rows() != 9 {
		t.Errorf("the second tree has the rows %d to %d", first, w.Rows())
	}
	end := make([]int32, 9)
	SetEnds(end, w.Pos)
	got := [][]int32{w.Start, w.Pos, end}
	want := [][]int32{{0, 0, 0, 0, 0, 0, 0, 7, 7}, {0, 1, 2, 3, 2, 3, 1, 0, 1}, {7, 6, 4, 4, 6, 6, 7, 9, 9}}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("Start, Pos and End are %v, want %v", got, want)
	}
}
