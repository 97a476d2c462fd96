package score

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	decimalForm  = `(?:\d{1,3}(?:(?:,(?:\\! ?)?|\{,\}|\\,)\d{3})+\b(?:\.\d+)?|\d+(?:\.\d+)?|\B\.\d+)`
	fractionForm = `(?:\d+ ?)?\\[dtc]?frac ?(?:\{ *-?` + decimalForm + ` *\}|\d) ?(?:\{ *-?` + decimalForm + ` *\}|\d)|(?:\d+ )?\d+/\d+\b|` + decimalForm + ` ?/ ?` + decimalForm
	exponentForm = `(?:[eE][-+]?\d+| ?(?:\\times|\\cdot|[×x*]) ?10\^(?:\{[-+]?\d+\}|[-+]?\d+))`
)

var (
	// numberInText matches a number, or a unit with an exponent, whose digit is none.
	numberInText = regexp.MustCompile(`(?:\b(?:[cdkm]?m|ft|in|s|yd|mi|units?|inches|feet|meters?)\}?\^\{?-?\d\}?)|((?:` + fractionForm + `|` + decimalForm + exponentForm + `?))`)
	// signBefore excludes hyphens, subtractions and the bullets of lists.
	signBefore = regexp.MustCompile(`(?:^|[^0-9A-Za-z)}\]])([-−–](?:\\?\$|[€£])?)$|[=$({] ?([-−] )$`)
	// Next to these, a number is a part of an expression, a time, a date or a name.
	partBefore = regexp.MustCompile(`(?:[\^_√/±][({]?-?|\\(?:sqrt|pm|frac|dfrac|tfrac|log|ln|sin|cos|tan)(?:\[\d+\])? ?[({]?-?|sqrt\(|\}\{|[0-9A-Za-z)}][-+−–×*]|\d[.,:]|[A-Za-z])$`)
	partAfter  = regexp.MustCompile(`^(?:[\^_](?:[^\\{]|\{[^\\])|[²³½¼¾π√]|/[\d\\(]|\}\{| ?\\(?:pi|sqrt|frac|dfrac)|[+*×][0-9A-Za-z\\]|[a-fi-kno-rt-z]\b)`)
	scaleAfter = regexp.MustCompile(`^(?i: ?(?:\\?%|(?:hundred|thousand|million|billion|trillion|dozen)\b))`)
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
	if partBefore.MatchString(before) && !strings.HasSuffix(before, " _") || partAfter.MatchString(after) {
		isEdge := func(r rune) bool {
			return unicode.IsSpace(r) || r == '$' || r == '=' || r > unicode.MaxLatin1 && unicode.In(r, unicode.Han, unicode.P)
		}
		if i := strings.LastIndexFunc(text[:start], isEdge); i >= 0 {
			_, size := utf8.DecodeRuneInString(text[i:])
			start = i + size
		} else {
			start = 0
		}
		if strings.HasPrefix(after, ` \`) {
			end++
		}
		return strings.TrimRight(text[start:end+strings.IndexFunc(text[end:]+" ", isEdge)], ".,")
	}
	if m := signBefore.FindStringSubmatch(before); m != nil {
		start -= len(m[1] + m[2])
	}
	return text[start : end+len(scaleAfter.FindString(after))]
}
