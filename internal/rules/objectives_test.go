package rules

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// objectiveNameReaders may compare the name of an objective.
var objectiveNameReaders = []string{
	"internal/train/objective.go", // the table
	"internal/initconfig/recipe/", // other trainers' objectives
	"runner/rank_resume.go",       // a stored run's against the present one's
}

// A new objective would silently take the other branch of each comparison.
func TestObjectivesAreNotComparedByName(t *testing.T) {
	err := walk([]string{".go"}, func(name string, text []byte) error {
		isAllowed := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
		if strings.HasSuffix(name, "_test.go") || slices.ContainsFunc(objectiveNameReaders, isAllowed) {
			return nil
		}
		lines, err := objectiveComparisons(string(text))
		for _, line := range lines {
			t.Errorf("%s:%d: compares the name of an objective; ask train.Settings what it does, and add any missing property to the table in internal/train/objective.go",
				name, line)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestObjectiveComparisonsAreRecognized(t *testing.T) {
	for statement, want := range map[string]bool{
		`_ = cfg.Train.Objective == "dpo"`:         true,
		`_ = dpo != t.objective`:                   true,
		`_ = cmp.Or(s.Objective, "sft") != "sft"`:  true,
		`_ = settings["train.objective"] == name`:  true,
		`_ = s.objective().name == "grpo"`:         true,
		`_ = slices.Contains(names, s.Objective)`:  true,
		`_ = strings.HasPrefix(s.Objective, "d")`:  true,
		`switch s.Objective { case "sft": }`:       true,
		`_ = s.Objective == ""`:                    false,
		`_ = objective != nil`:                     false,
		`_ = o == s.objective()`:                   false,
		`_ = key == "train.objective"`:             false,
		`_ = fmt.Errorf("%s", s.objective().name)`: false,
	} {
		lines, err := objectiveComparisons("package p\nfunc f() { " + statement + " }")
		if err != nil || (len(lines) > 0) != want {
			t.Errorf("%s: got lines %v and error %v; want it rejected: %t", statement, lines, err, want)
		}
	}
}

var (
	objectiveName = regexp.MustCompile(`(?i)(\bobjective|objective\(\)\.name|\["train\.objective"\])($|[,)])`)
	searchCall    = regexp.MustCompile(`^(slices|strings)\.(Contains|Index|Equal|Has)`)
)

// objectiveComparisons returns the lines of a Go file that test which objective is named. A test for none is allowed.
func objectiveComparisons(source string) (lines []int, _ error) {
	positions := token.NewFileSet()
	tree, err := parser.ParseFile(positions, "", source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	isName := func(e ast.Expr) bool { return objectiveName.MatchString(types.ExprString(e)) }
	isNone := func(e ast.Expr) bool { return slices.Contains([]string{`""`, "nil"}, types.ExprString(e)) }
	for node := range ast.Preorder(tree) {
		var operands []ast.Expr
		switch n := node.(type) {
		case *ast.BinaryExpr:
			if n.Op == token.EQL || n.Op == token.NEQ {
				operands = []ast.Expr{n.X, n.Y}
			}
		case *ast.SwitchStmt:
			if n.Tag != nil {
				operands = []ast.Expr{n.Tag}
			}
		case *ast.CallExpr:
			if searchCall.MatchString(types.ExprString(n.Fun)) {
				operands = n.Args
			}
		}
		if slices.ContainsFunc(operands, isName) && !slices.ContainsFunc(operands, isNone) {
			lines = append(lines, positions.Position(node.Pos()).Line)
		}
	}
	return lines, nil
}
