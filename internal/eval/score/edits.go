package score

import (
	"slices"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/parallel"
	"github.com/gofsdp/gofsdp/internal/record"
)

// A Row is an example's expected answer and its input.
type Row struct {
	Want       Answer
	References []string // the texts that Want accepts; at least one
	Input      string   // the answer that a copy of the input gives
	InputRight bool     // the example needs no edit
}

// isUnspaced reports whether r is of a script that does not separate words.
func isUnspaced(r rune) bool {
	const firstThai = 0xe00
	return r >= firstThai &&
		unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar)
}

// wordGrams returns the sorted words and pairs of words of a text. A punctuation mark and a letter of an
// unspaced script count as words. The first and the last word pair with the text's ends, so any deletion adds a pair.
func wordGrams(text string) (grams []string) {
	previous := ""
	add := func(word string) {
		if word != "" {
			grams = append(grams, word, previous+" "+word)
			previous = word
		}
	}
	for field := range strings.FieldsSeq(text[:min(len(text), maxBytes)]) {
		start := 0
		for i, r := range field {
			if isUnspaced(r) || unicode.IsPunct(r) || unicode.IsSymbol(r) && r != unicode.ReplacementChar {
				add(field[start:i])
				add(string(r))
				start = i + len(string(r))
			}
		}
		add(field[start:])
	}
	grams = append(grams, previous+" ")
	slices.Sort(grams)
	return grams
}

// edits are the sorted word n-grams that a text adds to an input, and that it removes.
type edits struct{ added, removed []string }

func newEdits(input, text []string) (e edits) {
	for len(input) > 0 && len(text) > 0 {
		switch order := strings.Compare(input[0], text[0]); {
		case order < 0:
			e.removed = append(e.removed, input[0])
			input = input[1:]
		case order > 0:
			e.added = append(e.added, text[0])
			text = text[1:]
		default:
			input = input[1:]
			text = text[1:]
		}
	}
	return edits{append(e.added, text...), append(e.removed, input...)}
}

// f1 is the lower of the F1 scores of the additions and of the removals. Neither suffices: an empty reply
// removes all that a summary does, and a reply that is cut short adds little.
func (e edits) f1(got edits) float64 {
	return min(newOverlap(e.added, got.added).f1(), newOverlap(e.removed, got.removed).f1())
}

// scorer returns a function for the edit F1 of a wrong reply's wordGrams, against the reference that suits it best.
func (r Row) scorer() func(reply []string) float64 {
	if r.InputRight {
		return func([]string) float64 { return 0 }
	}
	input := wordGrams(r.Input)
	var expected []edits
	for _, reference := range r.References {
		expected = append(expected, newEdits(input, wordGrams(reference)))
	}
	return func(reply []string) (best float64) {
		got := newEdits(input, reply)
		for _, e := range expected {
			best = max(best, e.f1(got))
		}
		return best
	}
}

// editMean averages the edit F1 of rows. A row that needs no edit and gets none is left out, so a copy scores 0.
type editMean struct {
	sum  float64
	rows int
}

func rowEdits(r Row, correct bool, wrong func() float64) editMean {
	switch {
	case !correct:
		return editMean{wrong(), 1}
	case r.InputRight:
		return editMean{}
	}
	return editMean{1, 1}
}

func (m editMean) add(sign int, other editMean) editMean {
	return editMean{m.sum + float64(sign)*other.sum, m.rows + sign*other.rows}
}

func (m editMean) value() float64 { return m.sum / float64(max(m.rows, 1)) }

// CompareEdits scores what the replies change in their inputs. influence[i] is how much F1 falls without example i.
func CompareEdits(rows []Row, got []string, correct []bool) (_ *record.EditScore, influence []float64) {
	type constant struct {
		row    int
		answer Answer
		grams  []string
		byRow  []editMean
	}
	constants := make([]constant, min(len(rows), maxConstantReplies))
	for k := range constants {
		row := k * len(rows) / len(constants)
		text := rows[row].References[0]
		constants[k] = constant{row, Parse(text), wordGrams(text), make([]editMean, len(rows))}
	}
	own := make([]editMean, len(rows))
	parallel.For(0, len(rows), func(i int) {
		f1 := rows[i].scorer()
		own[i] = rowEdits(rows[i], correct[i], func() float64 { return f1(wordGrams(got[i])) })
		for _, c := range constants {
			if c.row != i { // as in CompareTexts
				c.byRow[i] = rowEdits(rows[i], Match(rows[i].Want, c.answer), func() float64 { return f1(c.grams) })
			}
		}
	})
	total := func(means []editMean) (all editMean) { // a fixed order gives all ranks the same sum
		for _, m := range means {
			all = all.add(1, m)
		}
		return all
	}
	all := total(own)
	s := &record.EditScore{Examples: len(rows), F1: all.value()}
	for _, c := range constants {
		s.Baseline = max(s.Baseline, total(c.byRow).value())
	}
	for i, r := range rows {
		influence = append(influence, s.F1-all.add(-1, own[i]).value())
		if got[i] == r.Input {
			s.Unchanged++
		}
	}
	return s, influence
}

// WordOverlap returns the F1 of the words and pairs of words in two texts. It is much cheaper than chrF.
func WordOverlap(want, got string) float64 { return newOverlap(wordGrams(want), wordGrams(got)).f1() }
