package text

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var shellWord = lazyregexp.New(`^[\w./-][\w./:=,@+-]*$`)

// ShellJoin quotes words so that a POSIX shell reads each as one literal argument.
func ShellJoin(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = word
		if !shellWord.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}
