package score

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var (
	writtenNumber = lazyregexp.New(`-?(?:\\[dt]?frac\{\d+\}\{\d+\}|\d+(?: ?/ ?\d+|\.\d+)?)`)
	nonDigits     = lazyregexp.New(`\D+`)
)

func isFraction(text string) bool {
	return strings.Contains(text, "/") || strings.Contains(text, "frac")
}

// digitsOf tells 1/2 from 10/20 and 0.5, but not 0.5 from .50.
func digitsOf(number string) string {
	digits := nonDigits.ReplaceAllString(number, "")
	if isFraction(number) {
		return digits
	}
	return strings.Trim(digits, "0")
}

// AskedBy returns an expected answer that also requires its own digits, if the question gives its value only in another
// form, and one of the two is a fraction. The task is then to reduce or convert that number, and a copy of it must not count.
func (a Answer) AskedBy(question string) Answer {
	if !a.meaning.isNumber || !isFraction(a.text) && !isFraction(question) {
		return a
	}
	hasOtherForm := false
	for _, number := range writtenNumber.FindAllString(question, -1) {
		if !isFraction(a.text) && !isFraction(number) || !a.meaning.equals(parseValueOf(number)) {
			continue
		}
		if digitsOf(number) == digitsOf(a.text) {
			return a
		}
		hasOtherForm = true
	}
	a.needsDigits = hasOtherForm
	return a
}
