package rules

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// If package model found a capability by a type assertion, renaming its method would compile, and turn the feature off.
func TestModelAssertsNoInterface(t *testing.T) {
	err := walk([]string{".go"}, func(name string, text []byte) error {
		if !isWithin(name, "model") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		lines, err := interfaceAssertions(string(text))
		for _, line := range lines {
			t.Errorf("%s:%d: only a pointer type may be asserted; add the method to model.Emitter or to sublayer instead", name, line)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestInterfaceAssertionsAreRecognized(t *testing.T) {
	for statement, want := range map[string]bool{
		"d, ok := e.(dropoutEmitter)":               true,
		"e.(model.Emitter).Emit()":                  true,
		"_, ok := e.(interface{ Rate() float64 })":  true,
		"switch e.(type) { case *linear, joiner: }": true,
		"switch d := e.(type) { case joiner: }":     true,
		"kept, ok := e.(*deltaNet)":                 false,
		"switch e.(type) { case *linear, nil: }":    false,
		"switch e { case joiner: }":                 false,
	} {
		lines, err := interfaceAssertions("package p\nfunc f() { " + statement + " }")
		if err != nil || (len(lines) > 0) != want {
			t.Errorf("%s: got lines %v and error %v; want it rejected: %t", statement, lines, err, want)
		}
	}
}

// interfaceAssertions returns the lines of a Go file on which a type assertion or type switch may name an interface.
// Without type information, only a pointer is known not to be one.
func interfaceAssertions(source string) (lines []int, _ error) {
	positions := token.NewFileSet()
	tree, err := parser.ParseFile(positions, "", source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var asserted []ast.Expr
	for node := range ast.Preorder(tree) {
		switch n := node.(type) {
		case *ast.TypeAssertExpr:
			if n.Type != nil { // nil in a type switch
				asserted = append(asserted, n.Type)
			}
		case *ast.TypeSwitchStmt:
			for _, clause := range n.Body.List {
				asserted = append(asserted, clause.(*ast.CaseClause).List...)
			}
		}
	}
	for _, typ := range asserted {
		if _, pointer := typ.(*ast.StarExpr); !pointer && types.ExprString(typ) != "nil" {
			lines = append(lines, positions.Position(typ.Pos()).Line)
		}
	}
	return lines, nil
}
