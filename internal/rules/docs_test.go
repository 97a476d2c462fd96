package rules

import (
	"os"
	"os/exec"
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

func TestSourceFilesNameExistingPages(t *testing.T) {
	pages := markdownPages(t)
	pagePath := regexp.MustCompile(`\b(?:docs|bench)/[\w/-]+\.md\b`)
	err := walk([]string{".go", ".py", ".sh", ".html", ".yaml"}, func(name string, text []byte) error {
		for _, page := range pagePath.FindAllString(string(text), -1) {
			if pages[page] == "" {
				t.Errorf("%s names the missing page %s", name, page)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestReleasedManualLinksResolve(t *testing.T) {
	archive := t.TempDir()
	if out, err := exec.Command(filepath.Join(root, "tools/release/manual.sh"), archive, "COMMIT").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for name := range markdownPages(t) {
		page, err := os.ReadFile(filepath.Join(archive, name))
		if err != nil && strings.HasPrefix(name, "docs/") {
			t.Error(err)
		}
		prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(string(page), ""), "")
		for _, m := range linkTarget.FindAllStringSubmatch(prose, -1) {
			file, _, _ := strings.Cut(m[1], "#")
			target := filepath.Join(archive, path.Dir(name), file)
			if source, ok := strings.CutPrefix(file, "https://github.com/gofsdp/gofsdp/blob/COMMIT/"); ok {
				target = filepath.Join(root, source)
			} else if strings.Contains(file, "://") {
				continue
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: the archive has a dead link to %s", name, m[1])
			}
		}
	}
}
