package rules

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	fencedCode  = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode  = regexp.MustCompile("`[^`\n]*`")
	linkTarget  = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

// markdownPages returns the text of every Markdown file without its code blocks.
func markdownPages(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	err := walk([]string{".md"}, func(name string, text []byte) error {
		pages[name] = fencedCode.ReplaceAllString(string(text), "")
		return nil
	})
	if err != nil || pages["README.md"] == "" {
		t.Fatalf("reading the documentation: %d pages, %v", len(pages), err)
	}
	return pages
}

// hasAnchor reports whether GitHub gives one of the page's headings this anchor.
func hasAnchor(page, anchor string) bool {
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		if strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}

func TestDocLinksResolve(t *testing.T) {
	pages := markdownPages(t)
	for name, text := range pages {
		for _, m := range linkTarget.FindAllStringSubmatch(inlineCode.ReplaceAllString(text, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			target := name
			file, anchor, _ := strings.Cut(m[1], "#")
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if _, err := os.Stat(filepath.Join(root, target)); err != nil {
				t.Errorf("%s: link to missing file %s", name, m[1])
			} else if anchor != "" && !hasAnchor(pages[target], anchor) {
				t.Errorf("%s: link to missing heading %s", name, m[1])
			}
		}
	}
}

func TestManualIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	pages := markdownPages(t)
	if !strings.Contains(pages["README.md"], "]("+index+")") {
		t.Errorf("README.md does not link to %s", index)
	}
	for name := range pages {
		if page, ok := strings.CutPrefix(name, "docs/"); ok && name != index && !strings.Contains(pages[index], "]("+page+")") {
			t.Errorf("%s does not link to %s", index, page)
		}
	}
}

func TestArchitectureListsEveryPackage(t *testing.T) {
	pages := markdownPages(t)
	page, missing := pages["docs/dev/architecture.md"]+pages["CONTRIBUTING.md"], map[string]bool{}
	for _, f := range sourceFiles(t) {
		dir := path.Dir(f.path)
		short := strings.TrimPrefix(strings.TrimPrefix(dir, "cmd/gofsdp/"), "internal/")
		if !strings.Contains(page, "`"+dir+"`") && !strings.Contains(page, "`"+short+"`") {
			missing[dir] = true
		}
	}
	for dir := range missing {
		t.Errorf("neither docs/dev/architecture.md nor, for test support, CONTRIBUTING.md lists the package %s", dir)
	}
}
