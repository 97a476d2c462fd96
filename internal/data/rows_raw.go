package data

import (
	"context"
	"iter"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// anyImageColumn lets a fixed prompt compile before the column of its images is known.
const anyImageColumn = "?"

// RawRows yields the training rows of s.Path as JSON objects with all their columns, whatever their layout.
// Bytes are the string "<binary>". columns, if any, identify a header below a title, or one of several lists.
// It leaves out plain text and whatever cannot be read, which Open reports.
func (s Settings) RawRows(ctx context.Context, columns ...string) iter.Seq[string] {
	s.Sources = nil
	s.Holdout = 0
	s.Images.Column = anyImageColumn
	return func(yield func(string) bool) {
		c, err := newCorpus(ctx, s, nil, nil)
		if err != nil {
			return
		}
		for _, path := range columns {
			top, _, _ := strings.Cut(path, ".")
			c.Columns = append(c.Columns, path, top)
		}
		p := &pass{corpus: c, decoder: c.decoder}
		for _, f := range c.files {
			if !f.validation && !f.knownText && !p.yieldRawRows(ctx, f.contents(), columns, yield) {
				return
			}
		}
	}
}

func (p *pass) yieldRawRows(ctx context.Context, contents rows.Source, named []string, yield func(string) bool) bool {
	in, err := contents.Open()
	if err != nil {
		return true
	}
	defer in.Close()
	options := p.allColumns()
	options.ChooseList = func(outline rows.Outline) (string, error) {
		if p.IsDocument(outline, named) {
			return "", nil
		}
		return p.chooseList(outline)
	}
	for row, err := range limitChats(in.Rows(options)) {
		if ctx.Err() != nil || named == nil && in.LacksHeader() || err == nil && !yield(row.JSON()) {
			return false
		}
	}
	return true
}

// probe returns a silent pass over one open file, for a look at its rows.
func (x *decoder) probe(in *rows.File) *pass {
	return &pass{corpus: emptyCorpus(x, nil), decoder: x, input: in}
}

// allColumns returns the options that read every column of a file.
func (p *pass) allColumns() rows.Options {
	o := rows.Options{Columns: p.Columns, ChooseList: p.chooseList, Select: func(all []string) (use, peek []string) { return nil, all }}
	o.IsMessage, o.GuessHeader = p.IsMessage, !p.settings.Template.IsSet()
	o.Sheet = p.settings.Sheet
	if !isAuto(p.settings.Format) {
		o.Format = p.settings.Format
	}
	return o
}
