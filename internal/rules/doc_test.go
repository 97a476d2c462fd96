package rules

import (
	"fmt"
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPackageComments(t *testing.T) {
	packages := map[string][]sourceFile{}
	for _, f := range sourceFiles(t) {
		dir := path.Dir(f.path)
		if !f.isTest() {
			packages[dir] = append(packages[dir], f)
		}
	}
	for dir, files := range packages {
		if problem := checkPackageComment(dir, files); problem != "" {
			t.Errorf("%s: %s", dir, problem)
		}
	}
}

func TestCheckPackageComment(t *testing.T) {
	for _, c := range []struct{ dir, doc, want string }{
		{"store", "Package store keeps files. Start with [Open].", ""},
		{"internal/storage/store", "Package store keeps files.", ""},
		{"store", "", "0 package comments"},
		{"store", "Keeps files. Start with [Open].", "must begin"},
		{"store", "Package store has five words.", "entry point"},
		{"store", "Package store keeps files. Use [Open] or [Create].", "links to Create"},
	} {
		got := checkPackageComment(c.dir, []sourceFile{{name: "store", doc: c.doc, exported: []string{"Open"}}})
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s with %q: got %q, want %q", c.dir, c.doc, got, c.want)
		}
	}
}

var (
	// Single letters and acronyms in brackets are tensor shapes and placeholders, not links.
	docLink = regexp.MustCompile(`[\s(]\[\*?([A-Z]\w*[a-z]\w*)(?:\.\w+)?\]`)
	docWord = regexp.MustCompile(`\w+`)
)

// checkPackageComment returns what is wrong with a package's comment, or "". There must be exactly
// one, its links must resolve, and in a public package it must name part of the API.
func checkPackageComment(dir string, files []sourceFile) string {
	var docs, exported []string
	for _, f := range files {
		exported = append(exported, f.exported...)
		if f.doc != "" {
			docs = append(docs, f.doc)
		}
	}
	if len(docs) != 1 {
		return fmt.Sprintf("%d package comments, want 1", len(docs))
	}
	prefix, public := "Package "+files[0].name+" ", !slices.Contains(strings.Split(dir, "/"), "internal")
	if files[0].name == "main" {
		prefix, public = "Command "+path.Base(dir)+" ", false
	}
	text, ok := strings.CutPrefix(docs[0], prefix)
	if !ok {
		return fmt.Sprintf("the package comment must begin with %q", prefix)
	}
	declared := func(name string) bool { return slices.Contains(exported, name) }
	for _, link := range docLink.FindAllStringSubmatch(text, -1) {
		if !declared(link[1]) {
			return fmt.Sprintf("the package comment links to %s, which the package does not declare", link[1])
		}
	}
	if public && len(exported) > 0 && !slices.ContainsFunc(docWord.FindAllString(text, -1), declared) {
		return "the package comment names no entry point; mention the function or type that a caller starts with"
	}
	return ""
}

// exportedNames returns a file's exported package-level names.
func exportedNames(file *ast.File) (names []string) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.File, *ast.GenDecl:
			return true
		case *ast.FuncDecl:
			if n.Recv == nil {
				names = append(names, n.Name.Name)
			}
		case *ast.TypeSpec:
			names = append(names, n.Name.Name)
		case *ast.ValueSpec:
			for _, id := range n.Names {
				names = append(names, id.Name)
			}
		}
		return false
	})
	return slices.DeleteFunc(names, func(name string) bool { return !ast.IsExported(name) })
}
