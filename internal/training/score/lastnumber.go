package score

import (
	"regexp"
	"strings"
	"unicode"
)

const (
	decimalForm  = `(?:\d{1,3}(?:(?:,(?:\\! ?)?|\{,\}|\\,|\pZ)\d{3})+\b(?:\.\d+)?|\d+(?:\.\d+)?|\B\.\d+)`
	fractionForm = `(?:\d+ ?)?\\[dtc]?frac ?(?:\{ *-?` + decimalForm + ` *\}|\d) ?(?:\{ *-?` + decimalForm + ` *\}|\d)|(?:\d+ )?\d+/\d+\b|` + decimalForm + ` ?/ ?` + decimalForm
	exponentForm = `(?:[eE][-+]?\d+| ?(?:\\times|\\cdot|[×x*]) ?10\^(?:\{[-+]?\d+\}|[-+]?\d+))`
)

var (
	// numberInText matches a number, or a unit with an exponent, whose digit is none.
	numberInText = regexp.MustCompile(`(?:\b(?:[cdkm]?m|ft|in|s|yd|mi|units?|inches|feet|meters?)\}?\^\{?-?\d\}?)|((?:` + fractionForm + `|` + decimalForm + exponentForm + `?))`)
	// signBefore excludes hyphens, subtractions and the bullets of lists.
	signBefore = regexp.MustCompile(`(?:^|[^0-9A-Za-z)}\]])([-−–](?:\\?\$|[€£])?)$|[=$({] ?([-−] )$`)
	// Next to these, a number is a part of an expression, a time, a date or a name.
	partBefore = regexp.MustCompile(`(?:` + strings.Join([]string{
		`[\^√±] ?[({]?-?`, `\S[_/][({]?-?`, `\}\{`, `sqrt\(`, `\d[.,:]`, `[A-Za-z]`, `\bnegative `, `[^*\s] ?[-−](?:\*\*|\\,)`,
		`\\(?:sqrt|pm|[dt]?frac|log|ln|sin|cos|tan|overline|times|cdot|div)(?:\[\d+\])? ?[({]?-?`,
		`[0-9A-Za-z)}][-+−–×*]`, `(?:[\d)}π]|\b[b-z]|\d[a-z]|\\pi) [-+−×*/] `, `\d\*\*`,
	}, "|") + `)$`)
	partAfter = regexp.MustCompile(`^(?:` + strings.Join([]string{
		`\^(?:[^\\{]|\{[^\\])`, `_[\d{]`, `[²³\x{BC}-\x{BE}\x{2150}-\x{215E}]`, `/[\d\\(]`, `\}\{`, `[+*×][0-9A-Za-z\\]`, `[a-fi-kno-rt-zKMB]\b`,
		`(?: |\\,)?(?:[π√]|\\(?:pi|sqrt|d?frac))`, `(?:[ *$}]|\\[),]|\\text\{)*(?:(?i:hundred|thousand|[a-z]+illion|dozen)|[万萬亿億])`,
	}, "|") + `)`)
	percentAfter = regexp.MustCompile(`^ ?\\?%`)
)

// lastNumber returns the last number of a text, or "". If that is a part of something else, such as \sqrt{2}
// or 3:45, it returns all of that, which then equals no number.
func lastNumber(text string) string {
	start, end := 0, 0
	for _, m := range numberInText.FindAllStringSubmatchIndex(text, -1) {
		if m[2] >= 0 {
			start, end = m[2], m[3]
		}
	}
	if end == 0 {
		return ""
	}
	const context = 32
	before, after := text[max(start-context, 0):start], text[end:min(end+context, len(text))]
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
