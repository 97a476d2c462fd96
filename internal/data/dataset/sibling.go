package dataset

import (
	"slices"
	"strings"
)

// HeldOutSibling returns the one of names that is the validation split of a training file, or else its
// test split, or "". Its name is that of the training file with another word of a split, or only that word.
func HeldOutSibling(training string, names []string) string {
	if NamedHeldOut(training) {
		return ""
	}
	for _, use := range []Use{Validation, Testing} {
		for _, own := range [][]string{datasetWords(training), nil} {
			for _, name := range names {
				kind, _ := kindOfFile(name)
				if kind == use && extension(name) == extension(training) && slices.Equal(datasetWords(name), own) {
					return name
				}
			}
		}
	}
	return ""
}

// NamedTest reports whether a file's name is that of a test split.
func NamedTest(name string) bool {
	kind, _ := kindOfFile(name)
	return kind == Testing
}

// datasetWords returns the words and numbers of a file's name, except those of a split or a shard.
func datasetWords(name string) []string {
	if m := shardName.FindStringSubmatch(name); m != nil {
		name = m[1]
	}
	parts := strings.FieldsFunc(strings.ToLower(withKeywords(Stem(name))), func(r rune) bool { return strings.ContainsRune("-._ ", r) })
	return slices.DeleteFunc(parts, func(part string) bool { return kindOf(part) != unknownUse })
}
