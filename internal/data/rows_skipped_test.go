package data

import (
	"fmt"
	"strings"
	"testing"
)

func TestBadRowsNamesTheFirstOnesAndCountsTheRest(t *testing.T) {
	var first, later badRows
	for i := range maxNamedRows {
		first.add(fmt.Errorf("row %d", i))
		later.add(fmt.Errorf("row %d", maxNamedRows+i))
	}
	first.merge(later)
	if got := first.String(); !strings.HasPrefix(got, "row 0\n  - row 1\n") || !strings.HasSuffix(got, "row 99\n  - and 100 more") {
		t.Errorf("got %s", got)
	}
}
