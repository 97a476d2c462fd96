package text

import "strings"

const remedyPrefix = "\n  - "

// Remedies returns the end of a warning, given at least one remedy. A single one follows a semicolon.
// Alternatives follow a colon, one per line, with "or" before the last.
func Remedies(remedies ...string) string {
	last := len(remedies) - 1
	if last == 0 {
		return "; " + remedies[0]
	}
	return ":" + remedyPrefix + strings.Join(remedies[:last], remedyPrefix) + remedyPrefix + "or " + remedies[last]
}

// InlineRemedies returns a warning with a list of remedies as one sentence, for a report's paragraphs.
func InlineRemedies(warning string) string {
	return strings.NewReplacer(":"+remedyPrefix, "; ", remedyPrefix, ", ").Replace(warning)
}
