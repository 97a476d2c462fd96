// Package jinja renders chat templates and row templates as Python's Jinja does
// in transformers. It adds work limits, Python's formatting and loop tracing to
// github.com/ardanlabs/jinja by rewriting the template's source.
package jinja

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	engine "github.com/ardanlabs/jinja"
	"github.com/tidwall/gjson"
)

// Limits of one template and of one rendering.
const (
	maxSource  = 256 << 10
	maxSteps   = 1_000_000 // loop iterations and elements of ranges
	macroSteps = 100       // charged per macro call, which also bounds recursion
	maxBytes   = 128 << 20 // printed or assigned
)

// ErrLimit is returned when a rendering exceeds the work limits.
var ErrLimit = fmt.Errorf("the template exceeds the limit of %d steps or %d MiB of text per row; simplify it", maxSteps, maxBytes>>20)

// Value is a template value.
type Value = engine.Value

// Template is a compiled template. It is safe for concurrent use.
type Template struct {
	compiled *engine.Template
	rewriter
}

// Compile compiles a chat template.
func Compile(source string) (*Template, error) {
	source = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(source)
	return compile(strings.TrimSuffix(source, "\n"), false)
}

// CompileRow compiles a template over the columns of a row. It keeps a final
// newline, and printing a missing or null column is an error.
func CompileRow(source string) (*Template, error) { return compile(source, true) }

func compile(source string, strict bool) (t *Template, err error) {
	defer recoverTo(&err)
	if len(source) > maxSource {
		return nil, fmt.Errorf("the template exceeds the limit of %d KiB", maxSource>>10)
	}
	// Syntax errors refer to the source as the user wrote it.
	if _, err := engine.Compile(source); err != nil {
		return nil, err
	}
	t = &Template{rewriter: rewriter{strict: strict}}
	t.compiled, err = engine.Compile(t.rewrite(source))
	return t, err
}

// recoverTo turns a panic into an error: the engine panics on operands of the wrong type.
func recoverTo(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("invalid operation in the template: %v", p)
	}
}

// Names returns the variables and subscript keys that the template mentions.
func (t *Template) Names() []string { return t.names }

// UsesWholeRow reports whether a row template may read columns that Names lacks.
func (t *Template) UsesWholeRow() bool { return slices.Contains(t.names, "row") }

// Corrected reports whether earlier releases may have rendered a chat template
// differently from Jinja2, so that their token caches must not be reused.
func (t *Template) Corrected() bool { return false }

// IsFatal reports whether a rendering failed because of the template, so that
// skipping the row is no remedy.
func IsFatal(err error) bool { return errors.Is(err, ErrLimit) }

// RenderRow renders a JSON object. Each column is a variable, and row['a b']
// reaches columns whose names are not identifiers.
func (t *Template) RenderRow(object string) (string, error) {
	row, err := FromJSON(gjson.Parse(object))
	if err != nil {
		return "", err
	}
	vars := map[string]Value{"row": row}
	for _, name := range t.names {
		if v, ok := row.AsDict().Get(name); ok {
			vars[name] = v
		}
	}
	text, err := t.Render(vars, nil)
	if errors.Is(err, errMissing) {
		err = fmt.Errorf("%w; the row has %.40q", err, row.AsDict().Keys)
	}
	return text, err
}

// Render renders the template and may add entries to vars. If trace is not nil,
// it is called with the item at the start of each iteration of a top-level loop,
// and with an undefined value after the loop; its result is written to the output.
func (t *Template) Render(vars map[string]Value, trace func(item Value) string) (text string, err error) {
	defer recoverTo(&err)
	r := &rendering{Template: t, trace: trace}
	for _, name := range t.hooks {
		hook := hooks[name]
		vars[name] = engine.NewCallable(name, func(args []Value, kwargs map[string]Value) (Value, error) {
			return hook(r, args, kwargs)
		})
	}
	return t.compiled.RenderValues(vars)
}
