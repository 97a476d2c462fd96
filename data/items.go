package data

import (
	"fmt"
	"iter"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
)

// itemCounts describes the lists of data.template.each in one file.
type itemCounts struct {
	items, unanswered int
	emptyRows         int
	firstUnanswered   string // its position
}

// items yields a row for each item of data.template.each, or the rows as they are without that key.
func (p *pass) items(f *file, in *rows.File, options rows.Options) iter.Seq2[rows.Row, error] {
	// A workbook that is only evaluated need not name its sheet as that of the training data does.
	options.Sheet, options.SheetOptional = p.settings.Sheet, f.validation || p.settings.Holdout == holdOutAll
	each := p.Templates.Each
	if each == nil {
		return in.Rows(options)
	}
	f.items = itemCounts{}
	return func(yield func(rows.Row, error) bool) {
		for row, err := range in.Rows(options) {
			if err == nil && len(in.Binaries(each.Column())) > 0 {
				err = row.Bad(fmt.Errorf("data.template.each: column %.40q has embedded images; store them as files, or in another column",
					each.Column()))
			}
			if err != nil {
				if !yield(row, err) {
					return
				}
				continue
			}
			empty := true
			for item, err := range each.Items(row.JSON()) {
				empty = false
				own := row
				if err != nil {
					err = row.Bad(fmt.Errorf("%w; it has %.40q", err, row.Keys()))
				} else {
					f.items.items++
					own = row.Item(item.JSON, item.Label(), each)
				}
				if !yield(own, err) {
					return
				}
			}
			if empty {
				f.items.emptyRows++
			}
		}
		if err := f.items.check(f.path); err != nil {
			yield(rows.Row{}, err)
		}
	}
}

// keepItemsTogether gives the items of a row the split of its first.
func (r *promptSet) keepItemsTogether() {
	for i := 1; i < len(r.rows); i++ {
		if rows.AreSiblings(r.rows[i].Where, r.rows[i-1].Where) {
			r.rows[i].draw = r.rows[i-1].draw
		}
	}
}

func (n *itemCounts) addUnanswered(row rows.Row) {
	n.unanswered++
	if n.firstUnanswered == "" {
		n.firstUnanswered = row.Where()
	}
}

// check returns an error for a file that gives no example.
func (n itemCounts) check(path string) error {
	switch {
	case n.items == 0 && n.emptyRows > 0:
		return fmt.Errorf("data.template.each: no row of %s has an item in that list; check the path", path)
	case n.items > 0 && n.unanswered == n.items:
		return fmt.Errorf("data.template.completion: is empty for all %s of %s; check the path of the answer", text.Count(n.items, "item"), path)
	}
	return nil
}

func (n itemCounts) report(path string, log func(string, ...any)) {
	if n.unanswered > 0 {
		log("warning: left out %d of %s that have no answer, such as %s; to train on them, give one in data.template.completion, as in {{ ... or 'No answer' }}",
			n.unanswered, text.Count(n.items, "item"), n.firstUnanswered)
	}
	if n.emptyRows > 0 {
		log("warning: %s has %s without an item in the list of data.template.each", path, text.Count(n.emptyRows, "row"))
	}
}
