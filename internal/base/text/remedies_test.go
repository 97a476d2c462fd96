package text

import "testing"

func TestRemedies(t *testing.T) {
	if got := Remedies("a"); got != "; a" {
		t.Errorf("one remedy: got %q", got)
	}
	list := Remedies("a", "b", "c")
	if list != ":\n  - a\n  - b\n  - or c" || InlineRemedies(list) != "; a, b, or c" {
		t.Errorf("got %q, and inline %q", list, InlineRemedies(list))
	}
}
