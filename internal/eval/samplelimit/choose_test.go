package samplelimit

import (
	"slices"
	"strings"
	"testing"
)

func TestChoosePrefersDifferentAnswers(t *testing.T) {
	for candidates, want := range map[string]string{ // each is a prompt and an answer
		"1a 2b 3c 4d 5e":       "1a 2b 3c 4d",
		"1a 2a 3a 4a 5b 6a 7b": "1a 5b 2a 7b",
		"1a 1b 2a":             "1a 2a",
	} {
		got := Choose(slices.Values(strings.Fields(candidates)), 4, func(c string) (string, string) { return c[:1], c[1:] })
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", candidates, got, want)
		}
	}
}
