package data

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// maxNamedRows is the number of skipped rows that one message names.
const maxNamedRows = 100

// badRows counts the rows that data.bad_rows skips, and keeps the errors of the first maxNamedRows.
type badRows struct {
	count int
	named []error
}

func (b *badRows) add(err error) { b.merge(badRows{1, []error{err}}) }

func (b *badRows) merge(later badRows) {
	b.count += later.count
	b.named = append(b.named, later.named[:min(len(later.named), maxNamedRows-len(b.named))]...)
}

// String gives the first error, and each other one on a line of its own.
func (b badRows) String() string {
	var lines []string
	for _, err := range b.named {
		lines = append(lines, err.Error())
	}
	if more := b.count - len(b.named); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(lines, "\n  - ")
}

// skippedIn returns the bad rows of files in the last pass.
func skippedIn(files []file) (all badRows) {
	for i := range files {
		all.merge(files[i].skipped)
	}
	return all
}

func (b badRows) report(r *reporter) {
	if b.count > 0 {
		r.logOnce("", text.SkippedRows+"%s; the first is %v", text.Count(b.count, "bad row"), b)
	}
}
