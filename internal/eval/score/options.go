package score

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var optionLetter = lazyregexp.New(`^\(?([A-Z])[).]?$`)

// IsLetter reports whether an answer is the letter of an option, such as B or (B).
func IsLetter(answer string) bool { return optionLetter.MatchString(strings.TrimSpace(answer)) }

// WithOptions returns an expected letter that also accepts the text of its option. texts start at A.
func (a Answer) WithOptions(texts []string) Answer {
	if m := optionLetter.FindStringSubmatch(a.text); m != nil && int(m[1][0]-'A') < len(texts) {
		a.options, a.letter = texts, m[1]
	}
	return a
}

// namesOption reports whether a reply has the value of the expected option and of no other. A letter in
// the reply is always read as a letter.
func (a Answer) namesOption(reply string) bool {
	got := parseValueOf(reply)
	if IsLetter(got.body) {
		return got.body == a.letter && got.choice == "" || got.choice == a.letter
	} else if reply == "" || got.choice != "" && got.choice != a.letter {
		return false
	}
	got.choice = ""
	for i, text := range a.options {
		if same := text == reply || parseValueOf(text).equals(got); same != (i == int(a.letter[0]-'A')) {
			return false
		}
	}
	return true
}
