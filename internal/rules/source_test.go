package rules

import (
	"bytes"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// root is the top of the module, seen from this package.
const root = "../.."

// mostLines is the length from which a file is to be divided.
const mostLines = 600

// sourceFile is what the rules know of a Go file.
type sourceFile struct {
	path     string // from the root, with slashes
	name     string // of its package
	doc      string // the comment of its package
	lines    int
	sim      bool // it is compiled under the build tag sim alone
	imports  []imported
	exported []string // package-level names
}

type imported struct {
	path string
	line int
}

func (f sourceFile) isTest() bool { return strings.HasSuffix(f.path, "_test.go") }

// sourceFiles reads all Go files of the module, whatever their build tags.
func sourceFiles(t *testing.T) []sourceFile {
	t.Helper()
	files, err := readOnce()
	if err != nil {
		t.Fatal(err)
	}
	if len(files) < 10 {
		t.Fatalf("found %d files of the module below %s", len(files), root)
	}
	return files
}

var readOnce = sync.OnceValues(func() ([]sourceFile, error) {
	var files []sourceFile
	err := walk(codeExtensions, func(name string, text []byte) error {
		if !strings.HasSuffix(name, ".go") {
			return nil
		}
		positions := token.NewFileSet()
		tree, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution|parser.ParseComments)
		if err != nil {
			return err
		}
		f := sourceFile{path: name, name: tree.Name.Name, doc: tree.Doc.Text(), lines: bytes.Count(text, []byte("\n"))}
		f.sim, f.exported = needsTag(tree, "sim"), exportedNames(tree)
		if ast.IsGenerated(tree) {
			f.lines, f.exported = 0, nil // exempt from the rules on length and documentation
		}
		for _, spec := range tree.Imports {
			imp, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			f.imports = append(f.imports, imported{imp, positions.Position(spec.Pos()).Line})
		}
		files = append(files, f)
		return nil
	})
	return files, err
})

// needsTag says whether a file is compiled only where a build tag is set.
func needsTag(tree *ast.File, tag string) bool {
	for _, group := range tree.Comments {
		for _, c := range group.List {
			if c.Pos() > tree.Package || !constraint.IsGoBuild(c.Text) {
				continue
			}
			expr, err := constraint.Parse(c.Text)
			return err == nil && !expr.Eval(func(t string) bool { return t != tag })
		}
	}
	return false
}

var codeExtensions = []string{".go", ".c", ".h", ".cu", ".cuh"}

// walk visits the module's files that have one of the extensions. It skips test data,
// build and run output, and nested modules.
func walk(extensions []string, visit func(name string, text []byte) error) error {
	return filepath.WalkDir(root, func(full string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, full)
		if err != nil {
			return err
		}
		name = filepath.ToSlash(name)
		if entry.IsDir() {
			switch base := entry.Name(); {
			case name == ".":
				return nil
			case base[0] == '.' || base[0] == '_' || base == "testdata" || name == "bin" || name == "runs":
				return fs.SkipDir
			}
			if _, err := os.Stat(filepath.Join(full, "go.mod")); err == nil {
				return fs.SkipDir
			}
			return nil
		}
		if !slices.Contains(extensions, path.Ext(name)) {
			return nil
		}
		text, err := os.ReadFile(full)
		if err != nil {
			return err
		}
		return visit(name, text)
	})
}

func TestNoFileIsLongerThanAPersonReads(t *testing.T) {
	for _, f := range sourceFiles(t) {
		if !f.isTest() && f.lines > mostLines {
			t.Errorf("%s has %d lines; divide it by %d", f.path, f.lines, mostLines)
		}
	}
	err := walk(codeExtensions, func(name string, text []byte) error {
		if n := bytes.Count(text, []byte("\n")); path.Ext(name) != ".go" && n > mostLines {
			t.Errorf("%s has %d lines; divide it by %d", name, n, mostLines)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
