package doctor

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Widths of the text report, in characters.
const (
	verdictWidth = 9
	lineWidth    = 110
)

// Text writes the human-readable report: the checks by group, each with its remedy indented below, then the summary.
func (r Report) Text(w io.Writer) error {
	var out strings.Builder
	names := 0
	for _, c := range r.Checks {
		names = max(names, len(c.Name))
	}
	group := ""
	for _, c := range r.Checks {
		if c.Group != group {
			if group != "" {
				out.WriteByte('\n')
			}
			group = c.Group
			fmt.Fprintln(&out, group)
		}
		verdict := string(c.Verdict)
		if c.Blocks {
			verdict = strings.ToUpper(verdict)
		}
		begin := fmt.Sprintf("  %-*s%-*s  ", verdictWidth, verdict, names, c.Name)
		var lines []string
		for _, text := range nonEmpty(c.Found, cmp.Or(c.remedyLines, c.Remedy)) {
			for line := range strings.Lines(text) {
				lines = append(lines, wrapItem(line, lineWidth-len(begin))...)
			}
		}
		for _, line := range lines {
			fmt.Fprintln(&out, strings.TrimRight(begin+line, " "))
			begin = strings.Repeat(" ", len(begin))
		}
	}
	fmt.Fprintf(&out, "\n%s\n", r.Summary())
	_, err := io.WriteString(w, out.String())
	return err
}

// Summary returns one line that lists the usable devices and states whether the run's requirements are met.
func (r Report) Summary() string {
	ready := "the CPU (" + r.Processor.ISA + ")"
	if r.GPUs == 1 {
		ready += " and 1 GPU"
	} else if r.GPUs > 1 {
		ready += fmt.Sprintf(" and %d GPUs", r.GPUs)
	}
	if n := r.Needs.Simulated; n == 1 {
		ready += " and 1 simulated GPU"
	} else if n > 1 {
		ready += fmt.Sprintf(" and %d simulated GPUs", n)
	}
	switch {
	case r.Needs.By == "":
		return "ready to compute: " + ready
	case r.Met:
		return fmt.Sprintf("%s: all requirements are met; ready to compute: %s", r.Needs.By, ready)
	}
	return fmt.Sprintf("%s: requirements are not met (see the lines marked MISSING or REMEDY); ready to compute: %s", r.Needs.By, ready)
}

// wrapItem is wrap with a hanging indent if the line is an item in a list of remedies.
func wrapItem(line string, width int) []string {
	const bullet = "  - "
	item, isItem := strings.CutPrefix(line, bullet)
	if !isItem {
		return wrap(line, width)
	}
	lines := wrap(item, width-len(bullet))
	prefix := bullet
	for i := range lines {
		lines[i] = prefix + lines[i]
		prefix = strings.Repeat(" ", len(bullet))
	}
	return lines
}

// unbroken matches a word, or a command that must stay on one line to be pasted.
var unbroken = lazyregexp.New(`\(pip install [^)]*\)\S*|\S+`)

// wrap breaks text into lines of the given width, between words or after a colon in a list of paths.
func wrap(text string, width int) []string {
	var lines []string
	line := ""
	for _, word := range unbroken.FindAllString(text, -1) {
		gap := " "
		for _, part := range strings.SplitAfter(word, ":") {
			if part == "" {
				continue
			}
			if line != "" && len(line)+len(gap)+len(part) > width {
				lines, line = append(lines, line), ""
			}
			if line != "" {
				line += gap
			}
			line += part
			gap = ""
		}
	}
	return append(lines, line)
}
