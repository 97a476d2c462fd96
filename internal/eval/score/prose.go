package score

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var (
	quotedAnswer  = lazyregexp.New("^[\"“`]([^\"“”`]+?)\\.?[\"”`]\\.?$")
	reasonFollows = lazyregexp.New(`^(.+?)(?:,? because|, since) (.+)$`)
	// explainedChoice matches a verdict or an option's letter, and its explanation.
	explainedChoice = lazyregexp.New(`^(?:((?i:yes|no|true|false))[,.]|(\(?[A-J]\)?),) (.+)$`)
	verdictWord     = lazyregexp.New(`(?i)\b(?:yes|no|true|false)\b`)
	letterWord      = lazyregexp.New(`\b[A-J]\b`)
	hedge           = lazyregexp.New(`(?i)^(?:or|and|but|not|maybe|perhaps|wait|actually)\b`)
)

// InProse returns an expected answer in words that a reply may also quote, or follow with a reason, as a sentence does.
// It needs ByValue. A number stays as it is, since "5" may be a string.
func (a Answer) InProse() Answer {
	a.inProse = a.meaning.body != "" && !a.meaning.isNumber && a.Kind() == Text
	return a
}

// HasProse reports whether an answer is quoted or has a reason. Where an expected one does, those are part of the answers.
func HasProse(answer string) bool { return withoutProse(answer) != answer }

// withoutProse removes the quotes around an answer, or the reason after it unless that offers another answer.
func withoutProse(answer string) string {
	if len(answer) > maxValueBytes || !strings.ContainsAny(answer, " \"“`") {
		return answer
	}
	if m := quotedAnswer.FindStringSubmatch(answer); m != nil {
		return m[1]
	} else if secondThought.MatchString(answer) {
		return answer
	}
	if m := reasonFollows.FindStringSubmatch(answer); m != nil {
		answer = m[1]
	}
	if m := explainedChoice.FindStringSubmatch(answer); m != nil && !hedge.MatchString(m[3]) {
		if m[1] != "" && !verdictWord.MatchString(m[3]) || m[2] != "" && !letterWord.MatchString(m[3]) {
			return m[1] + m[2]
		}
	}
	return answer
}
