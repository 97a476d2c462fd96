package main

import (
	"fmt"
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
		lines := strings.Split(text.Safef("%s", s), "\n")
		if more := len(lines) - mostLines; more > 1 {
			lines = append(lines[:mostLines], fmt.Sprintf("and %d more", more))
		}
		fmt.Fprintf(a.err, "gofsdp: %s\n", strings.Join(lines, "\n  "))
	}
}
