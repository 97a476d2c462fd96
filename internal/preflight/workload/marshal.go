package workload

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
)

// expansionEscaper hides the characters that Ray and shells expand. Binding.Marshal writes
// them only in double-quoted strings, where YAML reads the escapes back.
var expansionEscaper = strings.NewReplacer("$", `\x24`, "`", `\x60`)

// marshal returns the lines of Binding.Marshal whose keys were set explicitly, except those in omit.
func marshal(b *config.Binding, omit ...string) string {
	explicit := map[string]bool{} // keys and their sections
	for key, source := range b.Sources() {
		if slices.Contains(omit, key) {
			continue
		}
		for ; key != "" && source != (config.Source{}); key = key[:max(0, strings.LastIndex(key, "."))] {
			explicit[key] = true
		}
	}
	var out strings.Builder
	var path []string
	inList := false
	for line := range strings.Lines(string(b.Marshal())) {
		content := strings.TrimLeft(line, " ")
		if content == "\n" {
			continue
		}
		depth := (len(line) - len(content)) / 2
		if inList = strings.HasPrefix(content, "- ") || inList && depth > len(path); !inList { // a list's items belong to its key
			name, _, _ := strings.Cut(content, ":")
			path = append(path[:depth], name)
		}
		if explicit[strings.Join(path, ".")] {
			out.WriteString(expansionEscaper.Replace(line))
		}
	}
	return out.String()
}
