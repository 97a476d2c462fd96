package data

import (
	"cmp"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

// splitCounts counts the rows that a column such as "split" assigns to each kind of split.
type splitCounts struct {
	training, heldOut int
	column, value     string // of the first held-out row
}

// add counts the row d, which has the column c.
func (s *splitCounts) add(c chat.Column, d *document) {
	switch use, ok := dataset.UseOfSplit(c.Value.Str); {
	case !ok:
	case use == dataset.Training:
		s.training++
	default:
		s.heldOut++
		d.flaws.otherSplit = true
		if s.column == "" {
			s.column, s.value = strings.Clone(c.Name), strings.Clone(c.Value.Str)
		}
	}
}

func (s *splitCounts) merge(other splitCounts) {
	s.training, s.heldOut = s.training+other.training, s.heldOut+other.heldOut
	s.column, s.value = cmp.Or(s.column, other.column), cmp.Or(s.value, other.value)
}

func (s splitCounts) isMixed() bool { return s.training > 0 && s.heldOut > 0 }

// report warns of a mix whose rows are all trained on.
func (s splitCounts) report(log func(string, ...any)) {
	if s.isMixed() {
		log("warning: data.path includes %s of a validation or test split (column %.40q is %.40q); to hold such rows out, move them to a file in data.validation",
			text.Count(s.heldOut, "row"), s.column, s.value)
	}
}
