package report

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
)

// briefLines leaves room in 50 lines for the names of the files that the command writes.
const briefLines = 44

// brief is the part of a report that fits a terminal.
type brief struct{ *Report }

// Brief returns the verdict, the score and the most common failures.
func (r *Report) Brief() Document { return brief{r} }

func (b brief) print(p *printer) {
	const maxKinds, excerpt = 4, 160
	learning, infrastructure := b.sections()
	var footer printer
	byStatus := map[Status][]string{}
	for _, c := range infrastructure.Claims {
		byStatus[c.Status] = append(byStatus[c.Status], c.Title)
	}
	if !b.IsRepliesFile() {
		footer.heading("Infrastructure")
	}
	footer.item("Shown", strings.Join(byStatus[shown], ", "))
	footer.item("Not shown", strings.Join(byStatus[notShown], ", "))
	footer.item("Untested", strings.Join(byStatus[notTested], ", "))
	more := "--full prints the whole report"
	if b.Failures != nil {
		more += ", and --replies N the worst replies"
	}
	footer.heading(more + ".")

	// The parts follow in the order of their importance, as far as they fit.
	parts := []func(*printer){b.printSummary}
	for _, c := range learning.Claims {
		parts = append(parts, section{Claims: []Claim{c}}.print)
	}
	if t := b.Failures.table(maxKinds); t != nil {
		parts = append(parts, func(p *printer) { p.heading(t.Title); p.table(t.Header, t.Rows) })
		isMostCommon := func(row TaskRow) bool { return row.Failure == b.Failures.Kinds[0].Kind }
		if i := slices.IndexFunc(b.run.taskRows, isMostCommon); i >= 0 {
			parts = append(parts, b.run.viewOf(b.run.taskRows[i], excerpt).print)
		}
	}
	room := briefLines - bytes.Count(footer.out.Bytes(), []byte("\n"))
	for i, part := range parts {
		var own printer
		part(&own)
		lines := slices.Collect(bytes.Lines(own.out.Bytes()))
		if i == 0 && len(lines) > room {
			lines = append(lines[:room-1], fmt.Appendf(nil, "  (%d more lines)\n", len(lines)-room+1))
		}
		if len(lines) <= room {
			p.out.Write(bytes.Join(lines, nil))
			room -= len(lines)
		}
	}
	p.out.Write(footer.out.Bytes())
}
