package score

import (
	"math"
	"testing"
)

func TestTagsAreScoredBySpans(t *testing.T) {
	for _, c := range []struct {
		name, want, got              string
		expected, predicted, correct int
	}{
		{"wrong word", `["O", "O", "B-LOC"]`, `["B-LOC", "O", "O"]`, 1, 1, 0},
		{"wrong end", `["B-PER", "I-PER", "O"]`, `["B-PER", "O", "O"]`, 1, 1, 0},
		{"neighbors", `["B-PER", "B-PER", "O"]`, `["I-PER", "B-PER", "O"]`, 2, 2, 2},
		{"type changes", `["I-PER", "I-LOC", "O"]`, `["I-PER", "I-PER", "O"]`, 2, 1, 0},
		{"IOBES", `["S-A", "B-A", "E-A", "I-A", "O"]`, `["B-A", "B-A", "I-A", "S-A", "O"]`, 3, 3, 3},
		{"only O", `["B-WORK-OF-ART", "O"]`, `["O", "O"]`, 1, 0, 0},
		{"spaces", "B-PER I-PER O B-LOC", "B-PER I-PER O O", 2, 1, 1},
		{"Python", "['B-PER', 'O']", `["B-PER"]`, 1, 1, 1},
		{"field", `{"ner": ["O", "B-PER"]}`, `{"ner": ["B-PER", "O"]}`, 1, 1, 0},
		{"prose", `["B-PER", "O"]`, "No idea.", 1, 0, 0},
	} {
		s, _ := CompareLists(parseAll(c.want), parseAll(c.got))
		if s == nil || s.Unit != SpanUnit || s.Expected != c.expected || s.Predicted != c.predicted || s.Correct != c.correct {
			t.Errorf("%s: got %+v", c.name, s)
		}
	}
}

func TestOtherTokenTagsAreScoredByPosition(t *testing.T) {
	want := parseAll("[0, 0, 0, 5]", "[0, 5, 0, 0]")
	if s, _ := CompareLists(want, parseAll("[5, 0, 0, 0]", "[0, 5, 0, 0]")); s.Unit != PositionUnit || math.Abs(s.F1-0.75) > 1e-12 {
		t.Errorf("class numbers give %+v", s)
	}
	sets := parseAll(`["B-12", "B-6"]`, `["B-6"]`)
	if s, _ := CompareLists(sets, parseAll(`["B-6", "B-12"]`, `["B-6"]`)); s.Unit != "" || s.F1 != 1 {
		t.Errorf("sets of labels give %+v", s)
	}
}
