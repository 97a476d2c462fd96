package initconfig

import (
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// commandComment returns comment lines with the command that wrote a configuration, without credentials. args follow "gofsdp".
func commandComment(args []string) string {
	if len(args) == 0 {
		return ""
	}
	words := []string{"gofsdp"}
	for i, arg := range args {
		name, value, assigns := strings.Cut(arg, "=")
		switch {
		case i > 0 && isFlagOfCredential(args[i-1], arg):
			arg = redact.Mark
		case assigns && redact.IsCredential(variableName(name), value):
			arg = name + "=" + redact.Variable(variableName(name), value)
		}
		words = append(words, redact.Text(arg))
	}
	// YAML would end a comment at any other line break, and refuses control characters.
	command := strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && !unicode.IsGraphic(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text.ShellJoin(words...))
	return "#   " + strings.ReplaceAll(command, "\n", "\n#") + "\n"
}

func isFlagOfCredential(flag, value string) bool {
	return strings.HasPrefix(flag, "-") && !strings.Contains(flag, "=") && !strings.HasPrefix(value, "--") &&
		redact.Variable(variableName(flag), value) == redact.Mark
}

// variableName returns a flag or a dotted key in the form of an environment variable.
func variableName(name string) string {
	name = name[strings.LastIndex(name, ".")+1:]
	return strings.ToUpper(strings.ReplaceAll(strings.TrimLeft(name, "-+"), "-", "_"))
}
