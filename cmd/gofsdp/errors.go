package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// mostLines bounds what is printed of one statement: that of a damaged file may
// have a line for each of hundreds of tensors.
const mostLines = 16

// complain prints an error, each of its statements as a line of its own with
// what belongs to it indented below.
func (a *app) complain(err error) {
	for _, s := range exit.Messages(err, a.sources) {
		lines := shorten(strings.Split(text.Safef("%s", s), "\n"))
		fmt.Fprintf(a.err, "gofsdp: %s\n", strings.Join(lines, "\n  "))
	}
}

// shorten leaves out the lines beyond mostLines, but keeps all from the one that introduces the first command.
// The refusals of an import stay whole, since their last line accepts each of them.
func shorten(lines []string) []string {
	if strings.Contains(lines[len(lines)-1], "--ignore ") {
		return lines
	}
	end := len(lines)
	if i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "gofsdp ") }); i > 0 {
		end = i - 1
	}
	if more := end - mostLines; more > 1 {
		return slices.Replace(lines, mostLines, end, fmt.Sprintf("and %d more", more))
	}
	return lines
}
