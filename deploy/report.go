package deploy

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Severity is how serious a finding is.
type Severity string

const (
	// SeverityError means that the job would be rejected, fail, or lose its results.
	SeverityError Severity = "error"
	// SeverityWarning means that the job can run, but may not do what was intended.
	SeverityWarning Severity = "warning"
)

// A Finding is one problem in a manifest.
type Finding struct {
	Object   string   `json:"object"` // such as RayJob/train; "" for the file itself
	Line     int      `json:"line"`
	Severity Severity `json:"severity"`
	Rule     string   `json:"rule"`
	Reason   string   `json:"reason"`
	Fix      string   `json:"fix"` // one line, even if it has alternatives

	// fixList has the alternatives in Fix as text.Remedies lists them, or is empty for a single fix.
	// It is a string so that findings stay comparable.
	fixList string
}

// setFixes sets one fix, or several alternatives.
func (f *Finding) setFixes(fixes []string) {
	if len(fixes) == 1 {
		f.Fix = fixes[0]
		return
	}
	last := len(fixes) - 1
	f.Fix = strings.Join(fixes[:last], ", ") + ", or " + fixes[last]
	var lines []string
	for _, fix := range fixes {
		lines = append(lines, printable(fix))
	}
	f.fixList = text.Remedies(lines...)
}

// A Difference is a setting that differs from AWS's published Ray Train example. An
// empty value means that it is not set.
type Difference struct {
	Object    string `json:"object"`
	Setting   string `json:"setting"`
	Value     string `json:"value"`
	Published string `json:"published"`
}

// A Report is the result of [Lint].
type Report struct {
	Findings    []Finding    `json:"findings"` // sorted by line
	Differences []Difference `json:"differences"`
}

// Errors returns the number of findings that are errors.
func (r Report) Errors() int {
	n := 0
	for _, f := range r.Findings {
		if f.Severity == SeverityError {
			n++
		}
	}
	return n
}

// Text formats the report for a terminal, with positions in the named file.
func (r Report) Text(file string) string {
	var out strings.Builder
	for i, d := range r.Differences {
		if i == 0 || r.Differences[i-1].Object != d.Object {
			fmt.Fprintf(&out, "%s differs from the published AWS example:\n", printable(d.Object))
		}
		fmt.Fprintf(&out, "  %s: %s (published: %s)\n", printable(d.Setting),
			printable(cmp.Or(d.Value, "not set")), cmp.Or(d.Published, "not set"))
	}
	if out.Len() > 0 {
		out.WriteByte('\n')
	}
	for _, f := range r.Findings {
		fmt.Fprintf(&out, "%s:%d: %s: %s [%s]\n", file, f.Line, f.Severity, printable(f.Reason), f.Rule)
		if f.fixList == "" {
			fmt.Fprintf(&out, "  fix: %s\n", printable(f.Fix))
		} else {
			fmt.Fprintf(&out, "  fix%s\n", strings.ReplaceAll(f.fixList, "\n", "\n  "))
		}
	}
	fmt.Fprintf(&out, "%s: %s, %s\n", file, text.Count(r.Errors(), "error"), text.Count(len(r.Findings)-r.Errors(), "warning"))
	return out.String()
}

// printable quotes text that has control characters.
func printable(s string) string {
	if strings.ContainsFunc(s, unicode.IsControl) {
		return strconv.Quote(s)
	}
	return s
}
