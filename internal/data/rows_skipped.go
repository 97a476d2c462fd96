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

// skipProbe delays the error of a row that cannot be rendered or tokenized, until the rows
// after it show whether data.bad_rows would help. judgeFiles does the same for decoding.
type skipProbe struct {
	failure     error // of the first bad row
	file        *file // of that row, or else of the latest
	usable, bad int   // rows of file's dataset
	probed      int   // rows since the failure
}

// add counts a row of f, whose err is nil or a skippableError. It reports whether the pass should now end with p.err.
func (p *skipProbe) add(f *file, err error) (done bool) {
	if p.file != nil && (f.source != p.file.source || f.validation != p.file.validation) {
		if p.failed() {
			return true
		}
		*p = skipProbe{}
	}
	failure, isBad := err.(skippableError)
	if isBad {
		p.bad++
	} else {
		p.usable++
	}
	if p.failed() {
		p.probed++
		return p.probed >= rowsAfterFailure
	}
	p.file = f
	p.failure = failure.cause
	return false
}

func (p *skipProbe) failed() bool { return p.failure != nil }

// err returns the first bad row's error, or nil. It advises skipping only if at least half of the rows were usable.
func (p *skipProbe) err() error {
	if !p.failed() {
		return nil
	}
	return skippableError{cause: p.failure, futile: p.usable < p.bad}
}

// blamedErr is err with the config key of the row's file.
func (p *skipProbe) blamedErr() error {
	if !p.failed() {
		return nil
	}
	return p.file.blame(p.err())
}

func isSkippable(err error) bool {
	_, ok := err.(skippableError)
	return ok
}
