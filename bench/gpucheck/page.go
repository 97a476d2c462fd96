package gpucheck

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Page writes the result as a Markdown report.
func (r *Result) Page(out *bytes.Buffer) {
	line := func(format string, args ...any) { fmt.Fprintf(out, format+"\n", args...) }
	line("# GPU check of %s", r.Time.Format("2006-01-02 15:04 UTC"))
	line("")
	if r.Simulated {
		line("**Simulated GPUs: these results do not cover real hardware, and the timings are meaningless.**")
		line("")
	}
	for _, d := range r.Machine.Devices {
		line("- GPU %d: %s, sm_%d%d, %s", d.Ordinal, d.Name, d.Major, d.Minor, text.Bytes(d.Memory))
	}
	commit, known := r.Build.Commit.Get()
	if !known {
		commit = "unknown"
	} else if modified, ok := r.Build.Modified.Get(); ok && modified {
		commit += ", modified"
	}
	line("- CUDA driver %s, cuBLAS %s, NCCL %s", cmp.Or(r.Machine.Driver.Version, "unknown"),
		cmp.Or(r.Machine.BLAS.Version, "unknown"), cmp.Or(r.Machine.NCCL.Version, "unknown"))
	line("- gofsdp %s", commit)
	counts := map[State]int{}
	for _, p := range r.Parts {
		counts[p.State]++
	}
	line("")
	line("%d parts ok, %d failed, %d not run, in %.0f seconds. Parts that were not run are unverified.", counts[OK], counts[Failed], counts[NotRun], r.Seconds)
	line("")
	line("| part | result | seconds | details |")
	line("|---|---|---|---|")
	for _, p := range r.Parts {
		details := p.Claim
		if p.State != OK {
			details = firstLine(p.Reason)
		}
		line("| %s | %s | %.1f | %s |", p.Name, p.State, p.Seconds, escapeCell(details))
	}
	if len(r.Goals) > 0 {
		line("")
		line("## Goals")
		line("")
		line("| goal | measured | result |")
		line("|---|---|---|")
		for _, g := range r.Goals {
			line("| %s | %s | %s |", escapeCell(g.Goal), g.Figure, g.Verdict)
		}
	}
	for _, p := range r.Parts {
		if p.State != Failed && len(p.Tables) == 0 {
			continue
		}
		line("")
		line("## %s: %s", p.Name, p.State)
		line("")
		line("%s.", strings.ToUpper(p.Claim[:1])+p.Claim[1:])
		if p.State != OK {
			line("")
			line("```")
			line("%s", p.Reason)
			line("```")
		}
		for _, t := range p.Tables {
			t.page(out)
		}
	}
	if t := r.kernelRanking(); len(t.Rows) > 0 {
		line("")
		line("## Kernels to tune")
		t.page(out)
	}
}

// page writes the table in Markdown.
func (t *Table) page(out *bytes.Buffer) {
	var head, rule []string
	for _, c := range t.Columns {
		head = append(head, c.Name)
		if c.Unit == Text {
			rule = append(rule, "---")
		} else {
			rule = append(rule, "--:")
		}
	}
	fmt.Fprintf(out, "\n**%s**\n\n| %s |\n|%s|\n", t.Title, strings.Join(head, " | "), strings.Join(rule, "|"))
	for _, row := range t.Rows {
		var cells []string
		for i, x := range row {
			cells = append(cells, escapeCell(cell(x, t.Columns[i].Unit)))
		}
		fmt.Fprintf(out, "| %s |\n", strings.Join(cells, " | "))
	}
	if t.Note != "" {
		fmt.Fprintf(out, "\n%s\n", t.Note)
	}
}

// cell formats a table cell's value in its column's unit.
func cell(x any, unit Unit) string {
	f, ok := x.(float64)
	if !ok {
		if x == nil {
			return ""
		}
		return fmt.Sprint(x)
	}
	switch unit {
	case Count:
		return fmt.Sprintf("%.10g", f)
	case Second:
		return scaled(f, "s")
	case Byte:
		return text.Bytes(int64(f))
	case FLOPS:
		return scaled(f, "FLOP/s")
	case Rate:
		return scaled(f, "B/s")
	case Tokens:
		return fmt.Sprintf("%.0f", f)
	case Share:
		return fmt.Sprintf("%.1f %%", 100*f)
	case Times:
		return fmt.Sprintf("%.2f ×", f)
	case Error:
		return fmt.Sprintf("%.1e", f)
	}
	return fmt.Sprint(f)
}

// scaled formats a number with an SI prefix, such as "1.5 GB/s".
func scaled(x float64, unit string) string {
	if x == 0 || math.IsNaN(x) || math.IsInf(x, 0) {
		return fmt.Sprintf("%v %s", x, unit)
	}
	prefixes := map[int]string{-3: "n", -2: "µ", -1: "m", 0: "", 1: "k", 2: "M", 3: "G", 4: "T", 5: "P"}
	power := min(max(int(math.Floor(math.Log10(math.Abs(x))/3)), -3), 5)
	return fmt.Sprintf("%.3g %s%s", x/math.Pow(1000, float64(power)), prefixes[power], unit)
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// escapeCell escapes the characters that would end a Markdown table cell.
func escapeCell(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "|", "\\|"), "\n", " ")
}
