package rules

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// uncheckedStatements lists the files that are older than TestConditionsReadTheirAssignments and break its rule.
// Do not add to it.
var uncheckedStatements = []string{
	"config/binding.go",
	"internal/data/build.go",
	"internal/data/settings.go",
	"internal/data/pack/tokenfile.go",
	"internal/data/tokenizer/encoder.go",
	"fsdp/engine.go",
	"fsdp/place.go",
	"fsdp/program.go",
	"model/config_parse.go",
	"internal/train/evaluate.go",
	"internal/train/loop.go",
	"internal/train/recorder.go",
}

// `if err = open(); ready {` looks like an error check and is none, so a reader misses its effect.
func TestConditionsReadTheirAssignments(t *testing.T) {
	err := walk([]string{".go"}, func(name string, text []byte) error {
		lines, err := hiddenEffects(string(text))
		if slices.Contains(uncheckedStatements, name) {
			if len(lines) == 0 {
				t.Errorf("%s follows the rule now; remove it from uncheckedStatements", name)
			}
			return err
		}
		for _, line := range lines {
			t.Errorf("%s:%d: the condition does not read what this if statement assigns; make that a statement of its own", name, line)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestHiddenEffectsAreRecognized(t *testing.T) {
	for header, want := range map[string]bool{
		"err = open(); ready":                  true,
		"began := now(); ready":                true,
		"count++; ready":                       true,
		"close(); err != nil":                  true,
		"a.err = open(); b.err != nil":         true,
		"err = open(); task.err != nil":        true,
		"texts, fits = append(texts), f; fits": true,
		"err = open(); err != nil":             false,
		"file, err := open(); err != nil":      false,
		"a.items[i] = x; len(a.items[i]) > 0":  false,
		"count++; count > limit":               false,
		"ready":                                false,
	} {
		lines, err := hiddenEffects("package p\nfunc f() { if " + header + " {} }")
		if err != nil || (len(lines) > 0) != want {
			t.Errorf("if %s: got lines %v and error %v; want it rejected: %t", header, lines, err, want)
		}
	}
}

// hiddenEffects returns the lines of the if statements in a Go file whose condition ignores the statement before it.
func hiddenEffects(source string) (lines []int, _ error) {
	if strings.HasPrefix(source, "// Code generated") {
		return nil, nil
	}
	positions := token.NewFileSet()
	tree, err := parser.ParseFile(positions, "", source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for node := range ast.Preorder(tree) {
		if s, ok := node.(*ast.IfStmt); ok && s.Init != nil && !readsResult(s.Cond, s.Init) {
			lines = append(lines, positions.Position(s.Pos()).Line)
		}
	}
	return lines, nil
}

// readsResult reports whether condition reads what init assigns. One result of a call or of a declaration is enough,
// but each value of a parallel assignment to existing variables is an effect of its own.
func readsResult(condition ast.Expr, init ast.Stmt) bool {
	isRead := func(target ast.Expr) bool { return contains(condition, types.ExprString(target)) }
	switch s := init.(type) {
	case *ast.IncDecStmt:
		return isRead(s.X)
	case *ast.AssignStmt:
		if s.Tok == token.DEFINE || len(s.Rhs) == 1 {
			return slices.ContainsFunc(s.Lhs, isRead)
		}
		return !slices.ContainsFunc(s.Lhs, func(target ast.Expr) bool { return !isRead(target) })
	}
	return false
}

// contains reports whether an expression below node has that source text. The name of a field is no expression.
func contains(node ast.Node, text string) (found bool) {
	ast.Inspect(node, func(n ast.Node) bool {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) == text {
			found = true
		}
		if selector, ok := n.(*ast.SelectorExpr); ok {
			found = found || contains(selector.X, text)
			return false
		}
		return !found
	})
	return found
}
