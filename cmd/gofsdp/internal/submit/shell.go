package submit

import (
	"regexp"
	"strings"
)

var shellSafe = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// ShellJoin quotes words so that a POSIX shell reads each as one literal argument.
func ShellJoin(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if quoted[i] = word; !shellSafe.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// uploadedCommand returns an entrypoint for a program in the working directory.
// Older Ray versions drop the executable bit. Without exec, the shell would hide
// the program from the signals that Ray sends when its node shuts down.
func uploadedCommand(words ...string) string {
	return "chmod +x " + ShellJoin(words[0]) + " && exec " + ShellJoin(words...)
}
