package initconfig

import (
	"fmt"
	"iter"
	"maps"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

const header = "# Written by gofsdp init; \"gofsdp init -\" lists all keys. Paths are relative to the working directory.\n"

// commentColumn is where reasons start, unless the value is longer.
const commentColumn = 26

// formatYAML returns the keys that have a reason or differ from their defaults, one per line.
func formatYAML(dr *draft) []byte {
	defaults := maps.Collect(keyLines(config.Bind(new(config.Config))))
	written := map[string]bool{} // keys and their sections
	for key, line := range keyLines(dr.binding) {
		for wanted := dr.reasons[key] != "" || line != defaults[key]; wanted && key != ""; key = key[:max(0, strings.LastIndex(key, "."))] {
			written[key] = true
		}
	}
	out := []byte(header + commandComment(dr.options.Args))
	if dr.imported != nil {
		out = append(out, dr.imported.Header()...)
	}
	for key, line := range keyLines(dr.binding) {
		if reason := dr.reasons[key]; reason != "" {
			out = fmt.Appendf(out, "%-*s  # %s\n", commentColumn-2, line, reason)
		} else if written[key] {
			out = fmt.Appendln(out, line)
		}
		if key == stepsize.MaxKey {
			for _, comment := range dr.Derived {
				out = fmt.Appendln(out, "  #", comment)
			}
		}
	}
	return out
}

// entryStart matches the first key of an entry of a list. An item that is text has no bare colon.
var entryStart = lazyregexp.New(`^ *- \w+:( |$)`)

// keyLines yields each section and key of Binding.Marshal with its line. It joins the
// items of a long list into that line.
func keyLines(b *config.Binding) iter.Seq2[string, string] {
	return func(yield func(key, line string) bool) {
		lines := strings.FieldsFunc(string(b.Marshal()), func(r rune) bool { return r == '\n' })
		var path []string
		entries := 0 // of data.sources, the only such list
		for len(lines) > 0 {
			line, content := lines[0], strings.TrimLeft(lines[0], " ")
			if entryStart.MatchString(line) {
				path = append(path[:(len(line)-len(content))/2], strconv.Itoa(entries))
				content, entries = content[len("- "):], entries+1
			}
			name, _, _ := strings.Cut(content, ":")
			path = append(path[:(len(line)-len(content))/2], name)
			var items []string
			for lines = lines[1:]; len(lines) > 0; lines = lines[1:] {
				item, ok := strings.CutPrefix(strings.TrimLeft(lines[0], " "), "- ")
				if !ok || entryStart.MatchString(lines[0]) {
					break
				}
				items = append(items, item)
			}
			if items != nil {
				line += " [" + strings.Join(items, ", ") + "]"
			}
			if !yield(strings.Join(path, "."), line) {
				return
			}
		}
	}
}
