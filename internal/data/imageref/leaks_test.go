package imageref

import "testing"

func TestRecombinedRowsHaveNoNewImage(t *testing.T) {
	var l Leaks
	l.Add([]Hash{{1}, {2}}, false)
	l.Add([]Hash{{3}, {4}}, false)
	for _, held := range [][]Hash{{{1}, {3}}, {{1}, {5}}, {{1}}} {
		l.Add(held, true)
	}
	if n := l.Recombined(); n != 1 {
		t.Errorf("got %d rows, want 1", n)
	}
}
