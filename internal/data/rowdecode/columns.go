package rowdecode

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// OptionalColumns returns the columns that a layout reads if they exist, in any case.
func (l Layout) OptionalColumns() []string {
	if l.IsTask() {
		return chat.OptionalColumns
	}
	if l.Name == columns.TokenRows {
		return columns.TokenLayout.Optional
	}
	return columns.LayoutNamed(l.Name).Optional
}

// ChatOptionColumns are passed to the chat template beside the messages.
var ChatOptionColumns = []string{"tools", "functions", "toolConfig", "chat_template_kwargs"}

// reads reports whether the layout needs a column.
func (x *Decoder) reads(l Layout, column string) bool {
	if l.Name == "templated" {
		return x.TemplateReads(column) || (x.Templates.Chosen != nil || x.Templates.KeepsPrompt()) &&
			columns.ContainsFold(slices.Concat(columns.LayoutNamed(PreferenceRows).Optional, columns.OwnPrompts), column)
	}
	return slices.Contains(l.Columns, column) || columns.ContainsFold(l.OptionalColumns(), column)
}

// MayUseColumn reports whether a template, a chat's settings, the media or a reward may need a column.
func (x *Decoder) MayUseColumn(column string) bool {
	return x.TrainsOnPrompts || x.TemplateReads(column) || columns.MayHoldExample(column) || x.IsNamedColumn(column) ||
		x.IsNamedVideoColumn(column) || columns.ContainsFold(chat.OptionalColumns, column)
}

// TemplateReads reports whether a row template may read a column.
func (x *Decoder) TemplateReads(column string) bool {
	return x.Templates.wholeRow || slices.Contains(x.Templates.names, column)
}

// SelectColumns is rows.Options.Select: it uses the columns of the layout, and
// peeks at those that may change a row's meaning.
func (x *Decoder) SelectColumns(names []string) (use, peek []string) {
	hasImages := x.excludesText(func(column string) bool { return slices.Contains(names, column) })
	i := slices.IndexFunc(x.Layouts, func(l Layout) bool {
		return !(hasImages && l.Name == "text") && !slices.ContainsFunc(l.Columns, func(c string) bool { return !slices.Contains(names, c) })
	})
	if i < 0 {
		return nil, nil
	}
	l := x.Layouts[i]
	for _, column := range names {
		switch role := columns.RoleOf(column); {
		case l.Name != "text" && x.MayHoldImages(column) && (x.IsNamedColumn(column) || !slices.Contains(x.Templates.names, column)):
			peek = append(peek, column)
		case l.Name != "text" && x.IsNamedVideoColumn(column):
			peek = append(peek, column)
		case x.reads(l, column):
			use = append(use, column)
		case x.WholeRows || role == columns.SplitName || l.Name == "templated" && (columns.ContainsFold(chat.OptionalColumns, column) || column == "instructions"):
			peek = append(peek, column)
		case l.Name == "text" || role == columns.Unknown || role == columns.Metadata:
		case l.Name != "templated" || role != columns.Content && role != columns.Chosen && role != columns.Rejected:
			peek = append(peek, column)
		}
	}
	return use, peek
}

// TemplateColumns returns the paths that the templates read. An answer's do not count where rows need none.
func (x *Decoder) TemplateColumns() (paths []string) {
	t := x.Options.Template
	sources := []string{t.Text, t.Prompt}
	if !x.Unanswered || x.TrainsOnPrompts {
		sources = append(sources, t.Completion, t.Chosen, t.Rejected)
	}
	for _, source := range sources {
		paths = append(paths, columns.PathsIn(source)...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// MayHoldImages reports whether a column's images are read if a row refers to them.
func (x *Decoder) MayHoldImages(column string) bool {
	return x.IsNamedColumn(column) || chat.IsImage(column)
}

// IsNamedColumn reports whether data.images.column is that column, a path that starts at it, or a list with either.
func (x *Decoder) IsNamedColumn(column string) bool { return startsPath(column, x.Options.ImageColumn) }

// IsNamedVideoColumn is IsNamedColumn for data.videos.column.
func (x *Decoder) IsNamedVideoColumn(column string) bool {
	return startsPath(column, x.Options.VideoColumn)
}

// namesMedia reports whether a text is the current row's value of data.images.column or data.videos.column.
func (x *Decoder) namesMedia(text string) bool {
	return text != "" && (text == x.Cells.Get(x.Options.ImageColumn).String() || text == x.Cells.Get(x.Options.VideoColumn).String())
}

// startsPath reports whether one of the comma-separated paths starts at column.
func startsPath(column, paths string) bool {
	for path := range strings.SplitSeq(paths, ",") {
		if rest, ok := strings.CutPrefix(path, column); column != "" && ok && (rest == "" || rest[0] == '.') {
			return true
		}
	}
	return column != "" && column == paths
}

// CellAt returns the value of a column or a dotted path in the current row, and the column that has it.
// Of comma-separated paths, it takes the first that has a value.
func (x *Decoder) CellAt(path string) (top chat.Column, value gjson.Result) {
	for _, c := range x.Cells {
		if c.Name == path {
			top, value = c, c.Value
		} else if rest, ok := strings.CutPrefix(path, c.Name+"."); ok && !value.Exists() {
			top, value = c, columns.Get(c.Value, rest)
		}
	}
	if first, rest, isList := strings.Cut(path, ","); isList && !value.Exists() {
		if top, value = x.CellAt(first); chat.IsEmpty(value) {
			return x.CellAt(rest)
		}
	}
	return top, value
}

// excludesText reports whether rows are not detected as plain text, which would lose the images of
// data.images.column or the videos of data.videos.column. A caption is often in a column "text".
func (x *Decoder) excludesText(hasColumn func(string) bool) bool {
	o := x.Options
	first, _, _ := strings.Cut(o.ImageColumn, ",")
	hasImages := o.ImageColumn != "" && (hasColumn(o.ImageColumn) || hasColumn(first))
	return (hasImages || o.VideoColumn != "" && hasColumn(o.VideoColumn)) && o.detectsLayout()
}

// ImageColumn returns the current row's column of images, or "". Without data.images.column in the row, it
// prefers one with a value, and then the usual names.
func (x *Decoder) ImageColumn() string {
	return x.mediaColumn(x.Options.ImageColumn, "image", chat.IsImage)
}

// VideoColumn is ImageColumn for videos.
func (x *Decoder) VideoColumn() string {
	return x.mediaColumn(x.Options.VideoColumn, "video", chat.IsVideo)
}

func (x *Decoder) mediaColumn(named, usual string, holdsMedia func(column string) bool) (best string) {
	bestRank := -1
	for _, c := range x.Cells {
		if startsPath(c.Name, named) {
			return named
		} else if !holdsMedia(c.Name) {
			continue
		}
		rank := 1 + slices.Index([]string{usual, usual + "s"}, strings.ToLower(c.Name))
		if !chat.IsEmpty(c.Value) {
			rank += 3
		}
		if rank > bestRank {
			best, bestRank = c.Name, rank
		}
	}
	return best
}
