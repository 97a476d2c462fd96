package chat

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// The last words of names that approve or reject an answer, and the values that say so in words.
var (
	approvingNames = strings.Fields("correct correctness desirable accepted approved chosen preferred good valid reward rewards passed success verdict feedback")
	rejectingNames = strings.Fields("wrong incorrect undesirable rejected bad invalid failed")
	negativeValues = strings.Fields("bad wrong incorrect undesirable rejected invalid fail failed thumbs_down")
)

// Polarity returns 1 if a column or message field of this name is true for a right answer,
// as is_correct is, -1 if it is true for a wrong one, and otherwise 0.
func Polarity(name string) int {
	words := NameWords(name)
	switch last := len(words) - 1; {
	case last < 0:
		return 0
	case slices.Equal(words, []string{"thumbs", "up"}), slices.Contains(approvingNames, words[last]):
		return 1
	case slices.Equal(words, []string{"thumbs", "down"}), slices.Contains(rejectingNames, words[last]):
		return -1
	}
	return 0
}

// MarksWrong reports whether v, under a name of that polarity, says that an answer is wrong.
func MarksWrong(polarity int, v gjson.Result) bool {
	if polarity == 0 {
		return false
	}
	if number, ok := Flag(v); ok {
		return number > 0 == (polarity < 0)
	}
	word := strings.ToLower(strings.TrimSpace(v.Str))
	if polarity < 0 {
		return word == "yes"
	}
	return word == "no" || slices.Contains(negativeValues, word)
}
