package boxes

import "testing"

func TestBlockLayout(t *testing.T) {
	for text, want := range map[string]string{
		"| name | x1 | y1 | x2 | y2 |\n|---|---|---|---|---|\n| cat | 0 | 0 | 20 | 10 |": "| name | x1 | y1 | x2 | y2 |",
		"| film | box office |\n|---|---|\n| Up | 735 |":                                 "",
		"- bbox:\n  - 0\n  - 4\n":                                                        "bbox:",
		"years:\n- 2019\n- 2020":                                                         "",
	} {
		if got := BlockLayout(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
