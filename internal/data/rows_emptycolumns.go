package data

import (
	"slices"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// emptyColumns are the paths that a file's templates read, and in which none of its rows so far has a value.
// A template may treat a column as optional, but a file without any value is probably not the intended one.
type emptyColumns []string

func (e *emptyColumns) observe(row rows.Row) {
	*e = slices.DeleteFunc(*e, func(path string) bool {
		v := columns.Get(gjson.Parse(row.JSON()), path)
		return v.Type != gjson.Null && (v.Type != gjson.String || v.Str != "") && v.Raw != "[]"
	})
}

func (e emptyColumns) report(path string, log func(string, ...any)) {
	for _, column := range e[:min(len(e), maxWarnings)] {
		log("warning: data.template reads column %.80q, but no row of %s has a value in it", column, path)
	}
}
