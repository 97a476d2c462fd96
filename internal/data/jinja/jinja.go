// Package jinja renders chat templates and row templates as Jinja2 does in
// transformers, or refuses them. builtins.go lists what is supported.
//
// The parser compiles a template to closures. Like text/template, the package
// unwinds with a panic on an error and recovers in its exported functions.
package jinja

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Template is a compiled template. It is safe for concurrent use.
type Template struct {
	root          *block
	row           bool // compiled by CompileRow
	multiline     bool
	names         []string
	isName        map[string]bool
	wholeRow      bool
	rowKeys       []string // the constant keys with which the variable row is read
	readsVariable bool
	corrected     bool
	extraFilters  map[string]*builtin // of CompileRowWith
	usedFilters   map[string]bool
}

// Compile compiles a chat template.
func Compile(source string) (*Template, error) { return compile(source, false, nil) }

// CompileRow compiles a template over the columns of a row. It keeps a final
// newline and may modify lists and dicts. Printing a missing or null column is an error.
func CompileRow(source string) (*Template, error) { return compile(source, true, nil) }

func compile(source string, row bool, filters map[string]*builtin) (_ *Template, err error) {
	if len(source) > maxSource {
		return nil, fmt.Errorf("the template exceeds the limit of %d KiB", maxSource>>10)
	}
	source = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(source)
	if !row {
		source = strings.TrimSuffix(source, "\n")
	}
	t := &Template{
		row:          row,
		multiline:    strings.Contains(source, "\n"),
		isName:       map[string]bool{},
		extraFilters: filters,
		usedFilters:  map[string]bool{},
	}
	p := &parser{Template: t, source: source, line: 1}
	defer t.recoverTo(&err, &p.line)
	p.tokenize()
	p.parseTemplate()
	t.corrected = renderedOtherwiseBefore(source, p.tokens, row)
	return t, nil
}

// recoverTo ends the unwinding that fail or refuse started.
func (t *Template) recoverTo(err *error, line *int) {
	switch p := recover().(type) {
	case nil:
	case failure:
		*err = p.error
		if t.multiline {
			*err = fmt.Errorf("line %d: %w", *line, p.error)
		}
	default:
		panic(p)
	}
}

// Names returns the variables that the template reads from its caller, and the
// columns that it reads as row['name'] or row.name.
func (t *Template) Names() []string { return t.names }

// ReadsVariable reports whether the template reads any variable, including its own.
func (t *Template) ReadsVariable() bool { return t.readsVariable }

// UsesWholeRow reports whether a row template may read columns that Names lacks.
func (t *Template) UsesWholeRow() bool { return t.wholeRow }

// Corrected reports whether earlier releases may have rendered the template
// differently, so that their token caches must not be reused.
func (t *Template) Corrected() bool { return t.corrected }

// IsMissing reports whether a template failed because it printed a value that is missing or null.
func IsMissing(err error) bool { return errors.Is(err, errMissing) }

// RenderRow renders a row. Each column is a variable, and row['a b'] reaches
// columns whose names are not identifiers. A column named row hides that variable, unless the template
// uses it only to select columns, and the column is no object.
func (t *Template) RenderRow(row rows.Row) (string, error) {
	columns := &Dict{}
	vars := map[string]Value{"row": columns}
	for key, member := range gjson.Parse(row.JSON()).ForEach {
		if !t.wholeRow && !t.isName[key.Str] {
			continue
		}
		v, err := fromJSON(member, row.Type(key.Str), key.Str, 0)
		if err != nil {
			return "", err
		}
		columns.Set(key.Str, v)
		if key.Str != "row" || member.IsObject() || t.wholeRow || !slices.ContainsFunc(t.rowKeys, row.Has) {
			vars[key.Str] = v
		}
	}
	text, err := t.Render(vars, nil)
	if errors.Is(err, errMissing) {
		err = fmt.Errorf("%w; the row has %.40q", err, row.Keys())
	}
	return text, err
}

// Render renders the template. A chat template modifies neither vars nor its
// values. If trace is not nil, it is called with the item at the start of each
// iteration of a top-level loop, and with nil after the loop; its result is
// written to the output.
func (t *Template) Render(vars map[string]Value, trace func(item Value) string) (_ string, err error) {
	r := &rendering{vars: vars, trace: trace, mutable: t.row}
	defer t.recoverTo(&err, &r.line)
	t.root.body(t.root.enter(&env{rendering: r}))
	return strings.Join(r.out, ""), nil
}
