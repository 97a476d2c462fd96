package score

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

const (
	decimalForm  = `(?:\d{1,3}(?:(?:,(?:\\! ?)?|\{,\}|\\,|\pZ)\d{3})+\b(?:\.\d+)?|\d+(?:\.\d+)?|\B\.\d+)`
	fractionForm = `(?:\d+ ?)?\\[dtc]?frac ?(?:\{ *-?` + decimalForm + ` *\}|\d) ?(?:\{ *-?` + decimalForm + ` *\}|\d)|(?:\d+ )?\d+/\d+\b|` + decimalForm + ` ?/ ?` + decimalForm
	exponentForm = `(?:[eE][-+]?\d+| ?(?:\\times|\\cdot|[×x*]) ?10\^(?:\{[-+]?\d+\}|[-+]?\d+))`
)

var (
	// numberInText matches a number, or a unit with an exponent, whose digit is none.
	numberInText = lazyregexp.New(`(?:\b(?:[cdkm]?m|ft|in|s|yd|mi|units?|inches|feet|meters?)\}?\^\{?-?\d\}?)|((?:` + fractionForm + `|` + decimalForm + exponentForm + `?))`)
	// signBefore excludes hyphens, subtractions and the bullets of lists.
	signBefore = lazyregexp.New(`(?:^|[^0-9A-Za-z)}\]])([-−–](?:\\?\$|[€£])?)$|[=$({] ?([-−] )$`)
	// Next to these, a number is a part of an expression, a time, a date or a name.
	partBefore = lazyregexp.New(`(?:` + strings.Join([]string{
		`[\^√±] ?[({]?-?`, `\S[_/][({]?-?`, `\}\{`, `sqrt\(`, `\d[.,:]`, `[A-Za-z]`, `\bnegative `, `[^*\s] ?[-−](?:\*\*|\\,)`,
		`\\(?:sqrt|pm|[dt]?frac|log|ln|sin|cos|tan|overline|times|cdot|div)(?:\[\d+\])? ?[({]?-?`,
		`[0-9A-Za-z)}][-+−–×*]`, `(?:[\d)}π]|\b[b-z]|\d[a-z]|\\pi) [-+−×*/] `, `\d\*\*`,
	}, "|") + `)$`)
	partAfter = lazyregexp.New(`^(?:` + strings.Join([]string{
		`\^(?:[^\\{]|\{[^\\])`, `_[\d{]`, `[²³\x{BC}-\x{BE}\x{2150}-\x{215E}]`, `/[\d\\(]`, `\}\{`, `[+*×][0-9A-Za-z\\]`, `[a-fi-kno-rt-zKMB]\b`,
		`(?: |\\,)?(?:[π√]|\\(?:pi|sqrt|d?frac))`, `(?:[ *$}]|\\[),]|\\text\{)*(?:(?i:hundred|thousand|[a-z]+illion|dozen)|[万萬亿億])`,
	}, "|") + `)`)
	percentAfter = lazyregexp.New(`^ ?\\?%`)
)

// lastNumber returns the last number of a text, or "". If that is a part of something else, such as \sqrt{2}
// or 3:45, it returns all of that, which then equals no number.
func lastNumber(text string) string {
	start, end := findLastNumber(text)
	if end == 0 {
		return ""
	}
	const context = 32
	before, after := text[max(start-context, 0):start], text[end:min(end+context, len(text))]
	before = numberContext(before)
	if left, right := partBefore.FindString(before), partAfter.FindString(after); left+right != "" {
		isEdge := func(r rune) bool {
			return unicode.IsSpace(r) || r == '$' || r == '=' || r > unicode.MaxLatin1 && unicode.In(r, unicode.Han, unicode.P)
		}
		start = len(strings.TrimRightFunc(text[:start-len(left)], func(r rune) bool { return !isEdge(r) }))
		end = len(text) - len(strings.TrimLeftFunc(text[end+len(right):], func(r rune) bool { return !isEdge(r) }))
		return strings.TrimRight(text[start:end], ".,")
	}
	if m := signBefore.FindStringSubmatch(before); m != nil {
		start -= len(m[1] + m[2])
	}
	return text[start : end+len(percentAfter.FindString(after))]
}

// findLastNumber returns the range of the last number that numberInText matches, or zeros. Regular expressions
// are slow, so it searches only the words around the last digit, and goes back if those have no number.
func findLastNumber(text string) (start, end int) {
	const digits = "0123456789"
	for rest := text; end == 0; {
		digit := strings.LastIndexAny(rest, digits)
		if digit < 0 {
			break
		}
		from, to := boundaryBefore(text, digit), digit
		lead := strings.TrimRight(text[from:digit], digits)
		if !strings.ContainsAny(lead, digits+`\^.`) { // the usual case of an integer after words
			return from + len(lead), digit + 1
		}
		for to < len(text) && !isBoundary(text, to) {
			to++
		}
		for _, m := range numberInText.FindAllStringSubmatchIndex(text[from:to], -1) {
			if m[2] >= 0 {
				start, end = from+m[2], from+m[3]
			}
		}
		rest = text[:from]
	}
	return start, end
}

// numberContext returns the end of the text before a number in which partBefore and signBefore can match.
func numberContext(before string) string {
	before = before[boundaryBefore(before, len(before)):]
	if word, spaced := strings.CutSuffix(before, " "); spaced && isLetterAt(word, len(word)-1) &&
		!strings.Contains(word, `\`) && !strings.HasSuffix(word, "negative") {
		return ""
	}
	return before
}

func isLetterAt(text string, i int) bool {
	return i >= 0 && i < len(text) && ('a' <= text[i] && text[i] <= 'z' || 'A' <= text[i] && text[i] <= 'Z')
}

// isBoundary reports whether text[i] starts a character that no match of numberInText contains, and that can only
// be the first of a match of partBefore or signBefore: a newline, a space between letters, or a CJK character.
func isBoundary(text string, i int) bool {
	const firstCJK = 0x2E80
	if text[i] < utf8.RuneSelf {
		return text[i] == '\n' || text[i] == ' ' && isLetterAt(text, i-1) && isLetterAt(text, i+1)
	}
	r, _ := utf8.DecodeRuneInString(text[i:])
	return r >= firstCJK && r != utf8.RuneError && !unicode.Is(unicode.Z, r)
}

// boundaryBefore returns the last boundary below end, or 0.
func boundaryBefore(text string, end int) int {
	for i := end - 1; i > 0; i-- {
		if isBoundary(text, i) {
			return i
		}
	}
	return 0
}
