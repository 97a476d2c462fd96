package initconfig

import (
	"context"
	"slices"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// preview returns the lines that follow a command which reads the same columns as n.
func (c guesser) preview(n columns.Names) string {
	return c.set.table.Preview(c.set.table.Map(n, columns.Use{Rewards: c.generates}))
}

// previewLayout is preview for a command that leaves the rows in their layout.
func (c guesser) previewLayout(n columns.Names) string {
	m := c.set.table.Map(n, columns.Use{Rewards: c.generates})
	layout, _, _ := c.layout()
	m.TrainsHistory = layout.Name == columns.AlpacaRows && !c.generates
	return c.set.table.Preview(m)
}

// previewFlags is preview for a command whose flags n may leave the columns to --set, a layout or a guess.
func (c guesser) previewFlags(n columns.Names) string {
	table := c.set.table
	s := c.set.settings
	if i := slices.IndexFunc(n.Columns(), func(path string) bool { return !table.Has(path) }); i >= 0 {
		return "\n    it lacks " + columnList(n.Columns()[i:i+1])
	}
	_, own, hasLayout := c.layout()
	g := c.guess(n)
	var example string
	switch t := s.Template; {
	case t.Text != "":
		example = table.PreviewText(t.Each, t.Text)
	case t.Prompt != "" && !n.ShapesText():
		example = table.Preview(columns.Mapping{Each: t.Each, Prompt: t.Prompt, Answer: t.Completion + t.Chosen, Rejected: t.Rejected})
	case n.ShapesText() && c.isComplete(n):
		example = c.preview(n)
	case !n.ShapesText() && hasLayout && s.Rows != plainText:
		example = c.previewLayout(own)
	case !n.ShapesText() && n.Image == "" && table.Has(s.TextKey) && (c.set.isMapped() || !g.HasTask):
		example = c.previewText()
	case c.isComplete(g.Names):
		example = c.preview(g.Names)
	}
	if example == "" {
		return "\n    it has " + columnList(table.Keys())
	}
	return example
}

// plainText is the value of data.rows that trains on the column data.text_key alone.
const plainText = "text"

// previewText is preview for that value.
func (c guesser) previewText() string {
	return c.set.table.PreviewText("", "{{ row["+strconv.Quote(c.set.settings.TextKey)+"] }}")
}

// previewSheet returns the lines that follow the command which chooses a sheet of set's workbook.
func (cf *columnFinder) previewSheet(ctx context.Context, set rowSet, sheet string) string {
	set.settings.Sheet = sheet
	set.readTable(ctx, cf.options.Columns.Columns())
	if set.table == nil {
		return "\n    it has no readable rows"
	}
	return cf.guesser(&set).previewFlags(cf.options.Columns)
}
