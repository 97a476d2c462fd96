package columns

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/jinja"
)

// The filters whose use changes how a template's output is read.
const (
	ChatFilter     = "chat"     // it prints messages
	LetteredFilter = "lettered" // the prompt has the options
)

// filters are defined in docs/reference/templates.md. Configs store their names, so their results must not change.
var filters = map[string]jinja.Filter{
	"parse":                func(a []gjson.Result) (gjson.Result, error) { return Parse(a[0]), nil },
	"member(path)":         func(a []gjson.Result) (gjson.Result, error) { return Get(a[0], a[1].String()), nil },
	"text":                 func(a []gjson.Result) (gjson.Result, error) { return jsonString(scalarText(a[0])), nil },
	"paragraphs":           func(a []gjson.Result) (gjson.Result, error) { return jsonString(paragraphs(a[0])), nil },
	"class_name(names)":    func(a []gjson.Result) (gjson.Result, error) { return className(a[0], a[1].Array()) },
	"letter(options, key)": func(a []gjson.Result) (gjson.Result, error) { return letter(a[0], a[1], answerKey(a[2].String())) },
	"set_name":             func(a []gjson.Result) (gjson.Result, error) { return setName(a[0]) },
	"set_names":            func(a []gjson.Result) (gjson.Result, error) { return setNames(a[0]) },
	"number":               func(a []gjson.Result) (gjson.Result, error) { return number(a[0]), nil },
	"pick(value, keys)":    func(a []gjson.Result) (gjson.Result, error) { return pick(a[0], a[1], a[2]), nil },
	"alternating":          func(a []gjson.Result) (gjson.Result, error) { return alternating(a[0]) },
	LetteredFilter:         func(a []gjson.Result) (gjson.Result, error) { return lettered(a[0]) },
	ChatFilter:             func(a []gjson.Result) (gjson.Result, error) { return joinChat(a[0]) },
}

// Compile compiles a row template, which may use this package's filters.
func Compile(source string) (*jinja.Template, error) { return jinja.CompileRowWith(source, filters) }

// memberRead matches a path as init's templates read it.
var memberRead = lazyregexp.New(`(?:(\w+)|row\['([^'\\]+)'\])(?: \| default\((?:''|none)\))? \| member\('([^'\\]+)'\)`)

// PathsIn returns the columns that a row template reads by name, or the paths within them that it selects with member.
func PathsIn(source string) (paths []string) {
	t, err := Compile(source)
	if err != nil {
		return nil
	}
	nested := []string{"row"}
	for _, m := range memberRead.FindAllStringSubmatch(source, -1) {
		if column := m[1] + m[2]; slices.Contains(t.Names(), column) {
			paths, nested = append(paths, column+"."+m[3]), append(nested, column)
		}
	}
	for _, name := range t.Names() {
		// row.question may also be a member of the column "row".
		if !slices.Contains(nested, name) && !strings.Contains(source, "row."+name) {
			paths = append(paths, name)
		}
	}
	return paths
}

// paragraphs joins a list of texts, without the empty ones. Any other list or object is JSON.
func paragraphs(v gjson.Result) string {
	if !isTextList(v) {
		return scalarText(v)
	}
	var texts []string
	for _, item := range v.Array() {
		if strings.TrimSpace(item.Str) != "" {
			texts = append(texts, item.Str)
		}
	}
	return strings.Join(texts, "\n\n")
}

// className returns the name of a class, or those of a list of classes. A name stays as it is.
func className(v gjson.Result, names []gjson.Result) (_ gjson.Result, err error) {
	if list := Parse(v); list.IsArray() {
		items := list.Array()
		for i := 0; i < len(items) && err == nil; i++ {
			items[i], err = className(items[i], names)
		}
		return jsonList(items), err
	}
	if i, ok := integer(v); ok && i >= 0 && i < len(names) {
		return names[i], nil
	} else if v.Type == gjson.Null || slices.ContainsFunc(names, func(name gjson.Result) bool { return name.Raw == v.Raw }) {
		return v, nil
	}
	return v, fmt.Errorf("the class %.40s is none of the %d that have a name", v.Raw, len(names))
}
