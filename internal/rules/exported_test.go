package rules

import (
	"errors"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const apiFile = "testdata/api.txt"

var rewrite = flag.Bool("rewrite", false, "update "+apiFile)

// A released name can never be removed, so each addition must show in a diff.
func TestExportedNamesAreListed(t *testing.T) {
	api := newAPILister()
	if err := walk([]string{".go"}, api.addFile); err != nil {
		t.Fatal(err)
	}
	got := api.list()
	if *rewrite {
		if err := os.WriteFile(apiFile, []byte(strings.Join(got, "\n")+"\n"), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	listed, err := os.ReadFile(apiFile)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(strings.TrimSpace(string(listed)), "\n"), got); diff != "" {
		t.Errorf("the exported names differ from internal/rules/%s (-listed +exported):\n%s\n"+
			"Move what only gofsdp's own packages use to an internal package. If users need a new name, run make api-list.", apiFile, diff)
	}
}

func TestAPIListerFindsReachableNames(t *testing.T) {
	api := newAPILister()
	for name, text := range map[string]string{
		"internal/x/x.go": "package x; type T struct{ Aliased int }; func Internal() {}",
		"cmd/main.go":     "package main; func Main() {}",
		"p/p_test.go":     "package p; func Helper() {}",
		"p/p_linux.go":    "package p; func Twice() {}",
		"p/p_darwin.go":   "package p; func Twice() {}; const Darwin = 1",
		"p/p.go": `package p
			import ("sync"; "` + module + `/internal/x")
			type S struct{ sync.Mutex; *base; Next *S; Items []struct{ Nested int }; private int }
			func (*S) Method() {}
			type base struct{ Promoted int }
			func (base) Inherited() {}
			type I interface{ Call(); sealed() }
			type Alias = x.T
			type node struct{ Children []node }
			func Tree() *node
			var V, w int`,
	} {
		if err := api.addFile(name, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{
		"p.Alias type", "p.Alias.Aliased field", "p.Darwin const", "p.I type", "p.I.Call method", "p.S type", "p.S.Inherited method",
		"p.S.Items field", "p.S.Items.Nested field", "p.S.Method method", "p.S.Mutex field", "p.S.Next field", "p.S.Promoted field",
		"p.Tree func", "p.Tree.Children field", "p.Twice func", "p.V var",
	}
	if diff := cmp.Diff(want, api.list()); diff != "" {
		t.Error(diff)
	}
}

// apiLister lists the names that another module can use. It type-checks the files of all build tags
// together and without other modules, and ignores the errors that this causes.
type apiLister struct {
	positions *token.FileSet
	files     map[string][]*ast.File    // by import path
	packages  map[string]*types.Package // by import path
	expanding map[*types.TypeName]bool  // stops the recursion in types that refer to themselves
	lines     []string
}

func newAPILister() *apiLister {
	return &apiLister{
		positions: token.NewFileSet(),
		files:     map[string][]*ast.File{},
		packages:  map[string]*types.Package{},
		expanding: map[*types.TypeName]bool{},
	}
}

func (l *apiLister) addFile(name string, text []byte) error {
	if strings.HasSuffix(name, "_test.go") {
		return nil
	}
	file, err := parser.ParseFile(l.positions, name, text, parser.SkipObjectResolution)
	if err == nil && file.Name.Name != "main" {
		importPath := path.Join(module, path.Dir(name))
		l.files[importPath] = append(l.files[importPath], file)
	}
	return err
}

// Import implements types.Importer.
func (l *apiLister) Import(importPath string) (*types.Package, error) {
	if l.files[importPath] == nil {
		return nil, errors.ErrUnsupported
	}
	if l.packages[importPath] == nil {
		config := types.Config{Importer: l, IgnoreFuncBodies: true, Error: func(error) {}}
		l.packages[importPath], _ = config.Check(importPath, l.positions, l.files[importPath], nil)
	}
	return l.packages[importPath], nil
}

// list returns sorted lines of a name and its kind.
func (l *apiLister) list() []string {
	for importPath := range l.files {
		if isInternal(importPath) {
			continue
		}
		pkg, _ := l.Import(importPath)
		for _, name := range pkg.Scope().Names() {
			object := pkg.Scope().Lookup(name)
			kind, _, _ := strings.Cut(object.String(), " ")
			l.add(strings.TrimPrefix(importPath, module+"/"), object, kind)
		}
	}
	slices.Sort(l.lines)
	return slices.Compact(l.lines)
}

func (l *apiLister) add(owner string, object types.Object, kind string) {
	if !object.Exported() {
		return
	}
	name := owner + "." + object.Name()
	l.lines = append(l.lines, name+" "+kind)
	if named, ok := object.Type().(*types.Named); ok && named.Obj() == object {
		l.addMembers(name, named)
	} else if kind == "type" {
		l.addReachable(name, types.Unalias(object.Type()))
	} else {
		l.addReachable(name, object.Type())
	}
}

func (l *apiLister) addMembers(owner string, typ *types.Named) {
	for method := range typ.Methods() {
		l.add(owner, method, "method")
	}
	l.addReachable(owner, typ.Underlying())
}

// addReachable adds the members of typ, unless it has a public name under which they are listed.
func (l *apiLister) addReachable(owner string, typ types.Type) {
	switch typ := typ.(type) {
	case *types.Alias:
		if !isPublic(typ.Obj()) {
			l.addReachable(owner, typ.Rhs())
		}
	case *types.Named:
		if name := typ.Obj(); !isPublic(name) && !l.expanding[name] {
			l.expanding[name] = true
			l.addMembers(owner, typ)
			delete(l.expanding, name)
		}
	case *types.Struct:
		for field := range typ.Fields() {
			l.add(owner, field, "field")
			if field.Embedded() && !field.Exported() {
				l.addReachable(owner, field.Type())
			}
		}
	case *types.Interface:
		for method := range typ.Methods() {
			l.add(owner, method, "method")
		}
	case *types.Signature:
		for result := range typ.Results().Variables() {
			l.addReachable(owner, result.Type())
		}
	case interface{ Elem() types.Type }: // a pointer or a container
		l.addReachable(owner, typ.Elem())
	}
}

func isPublic(name *types.TypeName) bool {
	return name.Pkg() == nil || name.Exported() && !isInternal(name.Pkg().Path())
}
