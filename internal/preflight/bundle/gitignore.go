package bundle

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// ignoreRule is a line of a .gitignore.
type ignoreRule struct {
	dir, pattern   string // the pattern is for names below dir
	prefix         string // from a directory above the root down to the root, with a final slash
	keeps, dirOnly bool
}

// ignoreRules are those of the directories seen so far, outer ones first. As in Ray, neither kind overrides the other.
type ignoreRules struct{ git, ray []ignoreRule }

// read adds the rules of dir, a slash-separated directory in root.
func (r *ignoreRules) read(root, dir string) error {
	git, gitErr := readIgnoreFile(filepath.Join(root, dir, ".gitignore"), ignoreRule{dir: dir})
	ray, rayErr := readIgnoreFile(filepath.Join(root, dir, ".rayignore"), ignoreRule{dir: dir})
	r.git, r.ray = append(r.git, git...), append(r.ray, ray...)
	return errors.Join(gitErr, rayErr)
}

// repositoryRules returns the rules that root, an absolute path without links, inherits from its Git repository, if it is in one.
// The user has named root, so if it is ignored itself, the rules that match it are left out.
func repositoryRules(root string) (rules []ignoreRule, _ error) {
	var files []string // inner ones first
	var prefixes []string
	for dir, prefix := root, ""; ; {
		if info, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
			if info.IsDir() { // that of a worktree or a submodule is a file
				files, prefixes = append(files, filepath.Join(dir, ".git", "info", "exclude")), append(prefixes, prefix)
			}
			break
		} else if dir == filepath.Dir(dir) {
			return nil, nil
		}
		dir, prefix = filepath.Dir(dir), filepath.Base(dir)+"/"+prefix
		files, prefixes = append(files, filepath.Join(dir, ".gitignore")), append(prefixes, prefix)
	}
	for i, file := range slices.Backward(files) {
		found, err := readIgnoreFile(file, ignoreRule{dir: ".", prefix: prefixes[i]})
		if err != nil {
			return nil, err
		}
		rules = append(rules, found...)
	}
	for _, r := range slices.Backward(rules) {
		if r.matchesRoot() && r.keeps {
			return rules, nil
		} else if r.matchesRoot() {
			break
		}
	}
	return slices.DeleteFunc(rules, ignoreRule.matchesRoot), nil
}

func (r ignoreRule) matchesRoot() bool {
	return r.prefix != "" && doublestar.MatchUnvalidated(r.pattern, strings.TrimSuffix(r.prefix, "/"))
}

// readIgnoreFile returns a copy of base for each rule of a file, which need not exist.
func readIgnoreFile(file string, base ignoreRule) (rules []ignoreRule, _ error) {
	content, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for line := range strings.Lines(string(content)) {
		if line = strings.TrimRight(line, " \r\n"); strings.HasSuffix(line, `\`) { // which kept a space
			line += " "
		}
		if line == "" || line[0] == '#' {
			continue
		}
		r := base
		line, r.keeps = strings.CutPrefix(line, "!")
		line, r.dirOnly = strings.CutSuffix(line, "/")
		if !strings.Contains(line, "/") {
			line = "**/" + line
		}
		if path.Base(line) == "**" { // which does not match the directory itself
			line += "/*"
		}
		line = bracket.ReplaceAllStringFunc(line, namedClasses.Replace)
		r.pattern = strings.ReplaceAll(strings.TrimPrefix(line, "/"), "{", `\{`)
		rules = append(rules, r)
	}
	return rules, err
}

// bracket matches a bracket expression that has a named class, such as [[:digit:]_].
var bracket = lazyregexp.New(`\[[^\]]*\[:\w+:\](\[:\w+:\]|[^\]])*\]`)

// namedClasses spells POSIX's character classes as ranges, without the slash.
var namedClasses = strings.NewReplacer(
	"[:alnum:]", "0-9A-Za-z", "[:alpha:]", "A-Za-z", "[:digit:]", "0-9", "[:xdigit:]", "0-9A-Fa-f", "[:lower:]", "a-z", "[:upper:]", "A-Z",
	"[:blank:]", " \t", "[:space:]", " \t\n\r", "[:cntrl:]", "\x01-\x1f\x7f",
	"[:graph:]", `0-~"-.!`, "[:print:]", " -.0-~", "[:punct:]", ":-@\"-.!\\[-`{-~",
)

// isIgnored reports whether the last rule that matches a name, or any directory above it, leaves that out.
func isIgnored(rules []ignoreRule, name string, isDir bool) bool {
	if parent := path.Dir(name); parent != "." && isIgnored(rules, parent, true) {
		return true
	}
	for _, r := range slices.Backward(rules) {
		below, inside := strings.CutPrefix(name, r.dir+"/")
		if (inside || r.dir == ".") && (isDir || !r.dirOnly) && doublestar.MatchUnvalidated(r.pattern, r.prefix+below) {
			return !r.keeps
		}
	}
	return false
}
