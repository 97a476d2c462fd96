package score

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// maxComparedPairs bounds the work of MarkWords. Longer texts are marked from their first difference to their last.
const maxComparedPairs = 1 << 18

// diffToken matches a word, white space, or any other character, including each of a script without spaces.
var diffToken = lazyregexp.New(`(?s)[\p{Latin}\p{Greek}\p{Cyrillic}\p{Arabic}\p{Hebrew}\p{Devanagari}\p{Hangul}\p{M}\p{N}]+|\s+|.`)

// Span is a part of a text, which either differs from another text or does not.
type Span struct {
	Text    string
	Changed bool
}

// Spans is a text with its differences from another.
type Spans []Span

func (s Spans) String() string {
	var text strings.Builder
	for _, span := range s {
		text.WriteString(span.Text)
	}
	return text.String()
}

func (s Spans) with(text string, changed bool) Spans {
	if last := len(s) - 1; last >= 0 && s[last].Changed == changed {
		s[last].Text += text
	} else if text != "" {
		s = append(s, Span{text, changed})
	}
	return s
}

// Edit is the text that one side has in place of the other's. Either may be empty.
type Edit struct{ From, To string }

// MarkWords marks the words in which two texts differ, and lists those edits. Each text keeps about limit characters,
// from a little before the first difference on.
func MarkWords(a, b string, limit int) (from, to Spans, edits []Edit) {
	x, y := MarkDifference(a, b)
	x, y = x.Shorten(limit), y.Shorten(limit)
	from, to = from.with(x.Before, false), to.with(y.Before, false)
	var pending Edit
	flush := func() {
		if pending != (Edit{}) {
			from, to, edits = from.with(pending.From, true), to.with(pending.To, true), append(edits, pending)
		}
		pending = Edit{}
	}
	p, q := diffToken.FindAllString(x.Changed, -1), diffToken.FindAllString(y.Changed, -1)
	i, j := 0, 0
	for _, run := range commonRuns(p, q) {
		pending = Edit{strings.Join(p[i:run.i], ""), strings.Join(q[j:run.j], "")}
		flush()
		i, j = run.i+run.length, run.j+run.length
		same := strings.Join(p[run.i:i], "")
		from, to = from.with(same, false), to.with(same, false)
	}
	pending = Edit{strings.Join(p[i:], ""), strings.Join(q[j:], "")}
	flush()
	return from.with(x.After, false), to.with(y.After, false), edits
}

// commonRun is a run of tokens that start at i in one text, and at j in the other.
type commonRun struct{ i, j, length int }

// commonRuns returns the runs of a longest common subsequence, except those of a space or a sign alone, which would only break up a change.
func commonRuns(p, q []string) (runs []commonRun) {
	if len(p)*len(q) > maxComparedPairs {
		return nil
	}
	width := len(q) + 1
	common := make([]int32, (len(p)+1)*width) // the bytes that p[i:] and q[j:] share
	for i := len(p) - 1; i >= 0; i-- {
		for j := len(q) - 1; j >= 0; j-- {
			best := max(common[(i+1)*width+j], common[i*width+j+1])
			if p[i] == q[j] {
				best = max(best, common[(i+1)*width+j+1]+int32(len(p[i])))
			}
			common[i*width+j] = best
		}
	}
	for i, j := 0, 0; i < len(p) && j < len(q); {
		run := commonRun{i, j, 0}
		for i < len(p) && j < len(q) && p[i] == q[j] {
			i, j = i+1, j+1
			run.length++
		}
		switch {
		case len(strings.TrimSpace(strings.Join(p[run.i:i], ""))) > 1:
			runs = append(runs, run)
		case run.length > 0:
		case common[(i+1)*width+j] >= common[i*width+j+1]:
			i++
		default:
			j++
		}
	}
	return runs
}
