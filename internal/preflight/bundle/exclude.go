package bundle

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// exclusion is one entry of Options.Exclude.
type exclusion struct {
	text     string
	file     fs.FileInfo // what text names as a path, so that links to it match too; may be nil
	pattern  string      // for names in the bundle; may be empty
	dirsOnly bool
	used     bool
}

// parseExclusion reads a path or a pattern. As in .gitignore and Ray's excludes, a
// pattern without a slash matches at any depth, a leading slash stands for dir, and a
// trailing one selects directories.
func parseExclusion(dir, text string) (*exclusion, error) {
	e := &exclusion{text: text}
	if text == "" {
		return e, nil
	}
	pattern := filepath.ToSlash(text)
	e.file, e.dirsOnly = stat(dir, text), strings.HasSuffix(pattern, "/")
	isGlob := strings.ContainsAny(pattern, "*?[{")
	switch {
	case e.file != nil && !isGlob && !filepath.IsAbs(text):
		return e, nil
	case e.file == nil && strings.HasPrefix(pattern, "!"):
		return nil, fmt.Errorf("--exclude %s: negated patterns are not supported; name the files to leave out", text)
	case !doublestar.ValidatePattern(pattern) && e.file == nil:
		return nil, fmt.Errorf("--exclude %s is neither a path nor a valid pattern; close its brackets, or escape them with a backslash", text)
	case e.file != nil && isGlob:
		return e, nil // a name such as shard[1].jsonl
	case isGlob && !strings.Contains(strings.TrimSuffix(pattern, "/"), "/"):
		pattern = "**/" + pattern
	}
	if root, err := filepath.Abs(dir); err == nil {
		pattern = strings.TrimPrefix(pattern, filepath.ToSlash(root)+"/")
	}
	e.pattern = strings.TrimPrefix(path.Clean(pattern), "/")
	return e, nil
}

// matches reports whether e names an entry. info is nil for a dead link.
func (e *exclusion) matches(name string, info fs.FileInfo) bool {
	if os.SameFile(e.file, info) {
		return true
	}
	return (!e.dirsOnly || info != nil && info.IsDir()) && doublestar.MatchUnvalidated(e.pattern, name)
}

// checkDepth rejects a bare name that the bundle still has below its top, where .gitignore would leave it out too.
func (e *exclusion) checkDepth(b *Bundle) error {
	if base := strings.TrimSuffix(e.text, "/"); base != "" && !strings.Contains(base, "/") {
		for _, name := range slices.Sorted(maps.Keys(b.files)) {
			if slices.Contains(strings.Split(name, "/")[1:], base) {
				return fmt.Errorf("--exclude %s would still upload %s; write '**/%s' for any depth, or ./%[3]s for the top only", e.text, name, base)
			}
		}
	}
	return nil
}

// warning describes an exclusion that leaves out nothing.
func (e *exclusion) warning(o Options) string {
	switch {
	case e.used || e.file != nil && filepath.IsLocal(e.text):
		return ""
	case o.WorkingDir == "":
		return fmt.Sprintf("--exclude %s has no effect without --working-dir", e.text)
	}
	return fmt.Sprintf("--exclude %s matches nothing that would be uploaded from %s; check its spelling", e.text, o.WorkingDir)
}

// DeadLinks returns the sorted names of the links that were left out because their targets are missing.
func (b *Bundle) DeadLinks() []string { return b.leftOut(DeadLink) }

// LeftOutNotes name the hidden and the git-ignored files and directories that were left out.
func (b *Bundle) LeftOutNotes() (notes []string) {
	const maxListed = 10
	note := func(kind string, reason Status) {
		names := b.leftOut(reason)
		list := strings.Join(names[:min(len(names), maxListed)], ", ")
		if more := len(names) - maxListed; more > 0 {
			list += fmt.Sprintf(" and %d more", more)
		}
		if list != "" {
			notes = append(notes, text.Safef("left out %s files: %s", kind, list))
		}
	}
	note("hidden", Hidden)
	note("git-ignored", Ignored)
	return notes
}

func (b *Bundle) leftOut(reason Status) (names []string) {
	for name, status := range b.skipped {
		if status == reason && !b.Contains(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
