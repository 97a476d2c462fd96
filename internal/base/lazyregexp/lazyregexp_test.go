package lazyregexp

import "testing"

func panics(f func()) (did bool) {
	defer func() { did = recover() != nil }()
	f()
	return false
}

func TestWrongPatternPanicsAtOnceOnlyInTests(t *testing.T) {
	if !panics(func() { New("(") }) {
		t.Error("a test would not notice a wrong pattern")
	}
	underGoTest = false
	defer func() { underGoTest = true }()
	r := New("(")
	if !panics(func() { r.MatchString("") }) {
		t.Error("a wrong pattern was used")
	}
}
