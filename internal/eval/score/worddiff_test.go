package score

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestMarkWordsMarksEachChange(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want []Edit
	}{
		{"Who won the cup in 1952?", "What won the cup in 1962?", []Edit{{"Who", "What"}, {"1952", "1962"}}},
		{"a red old car drove by", "a blue new car drove", []Edit{{"red old", "blue new"}, {" by", ""}}},
		{"我喜欢红色的汽车", "你喜欢红色的汽水", []Edit{{"我", "你"}, {"车", "水"}}},
		{"same", "same", nil},
	} {
		if _, _, edits := MarkWords(c.a, c.b, 100); !slices.Equal(edits, c.want) {
			t.Errorf("%q to %q: got %q, want %q", c.a, c.b, edits, c.want)
		}
	}
}

func TestMarkWordsKeepsBothTexts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	text := func() string {
		var words strings.Builder
		for range random.IntN(12) {
			words.WriteString([]string{"the", "cat", " ", "é", "<b>", "\n", "猫", ","}[random.IntN(8)])
		}
		return words.String()
	}
	unchanged := func(s Spans) string {
		return Spans(slices.DeleteFunc(s, func(span Span) bool { return span.Changed })).String()
	}
	for range 2000 {
		a, b := text(), text()
		if from, to, _ := MarkWords(a, b, 1000); from.String() != a || to.String() != b || unchanged(from) != unchanged(to) {
			t.Fatalf("%q and %q became %v and %v", a, b, from, to)
		}
	}
}
