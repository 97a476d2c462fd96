package bundle

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// ignoreRule is a line of a .gitignore.
type ignoreRule struct {
	dir, pattern   string // the pattern is for names below dir
	keeps, dirOnly bool
}

// readGitignore returns the rules of dir, a slash-separated directory in root.
func readGitignore(root, dir string) (rules []ignoreRule, _ error) {
	content, err := textfile.Read(filepath.Join(root, dir, ".gitignore"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for line := range strings.Lines(string(content)) {
		line = strings.TrimRight(line, " \r\n")
		if line == "" || line[0] == '#' {
			continue
		}
		r := ignoreRule{dir: dir}
		line, r.keeps = strings.CutPrefix(line, "!")
		line, r.dirOnly = strings.CutSuffix(line, "/")
		if !strings.Contains(line, "/") {
			line = "**/" + line
		}
		if path.Base(line) == "**" { // which does not match the directory itself
			line += "/*"
		}
		r.pattern = strings.ReplaceAll(strings.TrimPrefix(line, "/"), "{", `\{`)
		rules = append(rules, r)
	}
	return rules, err
}

// isIgnored reports whether the last rule that matches a name, or any directory above it, leaves that out.
func isIgnored(rules []ignoreRule, name string, isDir bool) bool {
	if parent := path.Dir(name); parent != "." && isIgnored(rules, parent, true) {
		return true
	}
	for _, r := range slices.Backward(rules) {
		below, inside := strings.CutPrefix(name, r.dir+"/")
		if (inside || r.dir == ".") && (isDir || !r.dirOnly) && doublestar.MatchUnvalidated(r.pattern, below) {
			return !r.keeps
		}
	}
	return false
}
