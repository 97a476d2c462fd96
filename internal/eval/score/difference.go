package score

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxWordBytes bounds how far a difference is widened to whole words, for scripts without spaces.
const maxWordBytes = 24

// A Marked text is split around the words in which it differs from another.
type Marked struct{ Before, Changed, After string }

// MarkDifference splits two texts into their common start, the differing words and their common end.
func MarkDifference(a, b string) (Marked, Marked) {
	if a == b {
		return Marked{Before: a}, Marked{Before: b}
	}
	shorter := min(len(a), len(b))
	start, end := 0, 0
	for start < shorter && a[start] == b[start] {
		start++
	}
	for same := start; start > 0 && (splitsWord(a, start, same-start) || splitsWord(b, start, same-start)); {
		start--
	}
	for end < shorter-start && a[len(a)-1-end] == b[len(b)-1-end] {
		end++
	}
	for same := end; end > 0 && (splitsWord(a, len(a)-end, same-end) || splitsWord(b, len(b)-end, same-end)); {
		end--
	}
	mark := func(s string) Marked { return Marked{s[:start], s[start : len(s)-end], s[len(s)-end:]} }
	return mark(a), mark(b)
}

// splitsWord reports whether offset i of s is inside a character or, unless it has moved far already, inside a word.
func splitsWord(s string, i, moved int) bool {
	if i < len(s) && !utf8.RuneStart(s[i]) {
		return true
	}
	before, _ := utf8.DecodeLastRuneInString(s[:i])
	after, _ := utf8.DecodeRuneInString(s[i:])
	inWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	return moved < maxWordBytes && inWord(before) && inWord(after)
}

// Shorten keeps about limit characters, from a little before the difference on.
func (m Marked) Shorten(limit int) Marked {
	before, changed, after := []rune(m.Before), []rune(m.Changed), []rune(m.After)
	if keep := max(limit/4, limit-len(changed)-len(after)); len(before) > keep {
		m.Before, before = "…"+string(before[len(before)-keep:]), before[:keep]
	}
	if room := limit - len(before); len(changed) > room {
		m.Changed, m.After = string(changed[:room])+"…", ""
	} else if room -= len(changed); len(after) > room {
		m.After = string(after[:room]) + "…"
	}
	return m
}

func (m Marked) String() string { return strings.ToValidUTF8(m.Before+m.Changed+m.After, "\uFFFD") }

// DescribeItems returns a line on the missing items and one on the extra ones, as far as there are any.
func DescribeItems(missing, extra []string) (lines []string) {
	const maxItems, maxCharacters = 3, 80
	for i, items := range [][]string{missing, extra} {
		var shown []string
		for _, item := range items[:min(len(items), maxItems)] {
			shown = append(shown, Marked{Changed: item}.Shorten(maxCharacters).String())
		}
		if len(items) > maxItems {
			shown = append(shown, fmt.Sprintf("and %d more", len(items)-maxItems))
		}
		if shown != nil {
			lines = append(lines, []string{"missing: ", "extra: "}[i]+strings.Join(shown, "; "))
		}
	}
	return lines
}
