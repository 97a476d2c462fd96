package scenario

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
)

// Load reads and validates a scenario file. The error lists every problem on its own line,
// with the file, line number, key and remedy.
func Load(path string) (*Scenario, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Parse(path, text)
}

// Parse is like Load but takes the file's contents. path appears in errors and gives the scenario its name.
func Parse(path string, text []byte) (*Scenario, error) {
	f := &file{path: path, lines: map[string]int{}}
	s := &Scenario{Name: strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))}
	f.read(text, reflect.ValueOf(s).Elem())
	if len(f.errs) == 0 { // after a decoding error, validation would report the undecoded keys as missing
		s.check(f.report)
	}
	if len(f.errs) > 0 {
		return nil, errors.Join(f.errs...)
	}
	return s, nil
}

// file holds the decoding state of one scenario file.
type file struct {
	path  string
	lines map[string]int // line number of each key in the file
	errs  []error
}

// report records an error at a key's line or, if the key is absent, at its nearest
// parent's line.
func (f *file) report(key, format string, args ...any) {
	line := 1
	for at := key; at != ""; at = at[:max(strings.LastIndexAny(at, ".["), 0)] {
		if n, ok := f.lines[at]; ok {
			line = n
			break
		}
	}
	f.errs = append(f.errs, fmt.Errorf("%s:%d: %s: %w", f.path, line, key, fmt.Errorf(format, args...)))
}

func (f *file) read(text []byte, into reflect.Value) {
	fail := func(line int, what string) {
		f.errs = append(f.errs, fmt.Errorf("%s:%d: %s", f.path, line, what))
	}
	defer func() {
		if recover() != nil { // the parser can panic: goccy/go-yaml issues 750 and 776
			fail(1, "is not valid YAML")
		}
	}()
	doc, err := parser.ParseBytes(text, 0, parser.AllowDuplicateMapKey())
	var syntax *yaml.SyntaxError
	switch {
	case errors.As(err, &syntax) && syntax.Token != nil:
		fail(syntax.Token.Position.Line, "invalid YAML: "+syntax.Message)
	case err != nil:
		fail(1, "invalid YAML: "+err.Error())
	case len(doc.Docs) != 1 || doc.Docs[0].Body == nil:
		fail(1, "holds no scenario; each file must define exactly one")
	default:
		f.value("", doc.Docs[0].Body, into)
	}
}

// value decodes a YAML node into a struct, slice or scalar.
func (f *file) value(key string, n ast.Node, into reflect.Value) {
	switch into.Kind() {
	case reflect.Struct:
		f.section(key, n, into)
	case reflect.Slice:
		list, ok := n.(*ast.SequenceNode)
		if !ok {
			f.report(key, "is %s; write a list", describe(n))
			return
		}
		into.Set(reflect.MakeSlice(into.Type(), len(list.Values), len(list.Values)))
		for i, item := range list.Values {
			at := fmt.Sprintf("%s[%d]", key, i)
			f.lines[at] = lineOf(item)
			f.value(at, item, into.Index(i))
		}
	default:
		f.scalar(key, n, into)
	}
}

// section decodes a YAML mapping into a struct, matching keys to the fields' yaml tags.
func (f *file) section(key string, n ast.Node, into reflect.Value) {
	mapping, ok := n.(ast.MapNode)
	if !ok {
		f.report(key, "is %s; write a mapping", describe(n))
		return
	}
	fields := map[string]int{}
	for i := range into.NumField() {
		if name := into.Type().Field(i).Tag.Get("yaml"); name != "-" {
			fields[name] = i
		}
	}
	for each := mapping.MapRange(); each.Next(); {
		name := each.Key().GetToken().Value
		at := strings.TrimPrefix(key+"."+name, ".")
		if _, twice := f.lines[at]; twice {
			f.report(at, "is a duplicate key, also on line %d; keep one", lineOf(each.Key()))
			continue
		}
		f.lines[at] = lineOf(each.Key())
		i, ok := fields[name]
		if !ok {
			names := make([]string, 0, len(fields))
			for known := range fields {
				names = append(names, known)
			}
			slices.Sort(names)
			f.report(at, "is an unknown key; valid keys are %s", strings.Join(names, ", "))
			continue
		}
		f.value(at, each.Value(), into.Field(i))
	}
}

func (f *file) scalar(key string, n ast.Node, into reflect.Value) {
	text, isNumber := "", false
	switch n := n.(type) {
	case *ast.StringNode:
		text = n.Value
		// The parser treats 1e-3 as a string, but YAML 1.2 defines it as a number.
		if quote := n.GetToken().Type; quote != token.SingleQuoteType && quote != token.DoubleQuoteType {
			_, err := strconv.ParseFloat(text, 64)
			isNumber = err == nil
		}
	case *ast.LiteralNode:
		text = n.Value.Value
	case *ast.IntegerNode, *ast.FloatNode:
		text, isNumber = strings.ReplaceAll(n.GetToken().Value, "_", ""), true
	default:
		f.report(key, "is %s; write one value", describe(n))
		return
	}
	switch into.Kind() {
	case reflect.String:
		if isNumber {
			f.report(key, "is the number %s; put it in quotes", text)
			return
		}
		into.SetString(strings.TrimSpace(text))
	case reflect.Int, reflect.Int64:
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil || !isNumber {
			f.report(key, "is %q; write an integer", text)
			return
		}
		into.SetInt(v)
	case reflect.Float64:
		v, err := strconv.ParseFloat(text, 64)
		if err != nil || !isNumber {
			f.report(key, "is %q; write a number", text)
			return
		}
		into.SetFloat(v)
	default:
		panic("scenario: no reader of " + into.Type().String())
	}
}

func lineOf(n ast.Node) int {
	if t := n.GetToken(); t != nil && t.Position != nil {
		return t.Position.Line
	}
	return 1
}

// describe names a YAML node's type or value for a type-mismatch error.
func describe(n ast.Node) string {
	switch n.(type) {
	case *ast.MappingNode, *ast.MappingValueNode:
		return "a mapping"
	case *ast.SequenceNode:
		return "a list"
	case *ast.NullNode:
		return "empty"
	}
	return fmt.Sprintf("%q", n.GetToken().Value)
}

// Only keeps the sides (programs under test) with the given names, and drops the ratios
// and shares that refer to any other.
func (s *Scenario) Only(names []string) {
	excluded := func(name string) bool {
		side, _, _ := strings.Cut(name, "/")
		return !slices.Contains(names, side)
	}
	s.Sides = slices.DeleteFunc(s.Sides, func(o Side) bool { return excluded(o.Name) })
	s.Ratios = slices.DeleteFunc(s.Ratios, func(r Ratio) bool { return excluded(r.Of) || excluded(r.Against) })
	s.Shares = slices.DeleteFunc(s.Shares, func(sh Share) bool { return excluded(sh.Of) })
}
