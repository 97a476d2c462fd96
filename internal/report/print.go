package report

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Document is a Report, a part of one, a Diff, a Comparison or a Listing.
type Document interface{ print(*printer) }

// Print writes doc as "text", "markdown" or "json".
func Print(w io.Writer, doc Document, format string) error {
	if format == "json" {
		encoded, err := json.MarshalIndent(doc, "", "  ")
		if err == nil {
			_, err = fmt.Fprintf(w, "%s\n", unescapedControl.ReplaceAllFunc(encoded, func(c []byte) []byte {
				return fmt.Appendf(nil, `\u%04x`, bytes.Runes(c)[0])
			}))
		}
		return err
	}
	p := &printer{markdown: format == "markdown"}
	doc.print(p)
	_, err := w.Write(trailingSpace.ReplaceAll(bytes.TrimLeft(p.out.Bytes(), "\n"), nil))
	return err
}

var trailingSpace = lazyregexp.New(`(?m) +$`)

// unescapedControl matches the control and bidirectional characters that package json leaves as they are.
var unescapedControl = lazyregexp.New(`[\x{7f}-\x{9f}\x{61c}\x{200e}\x{200f}\x{202a}-\x{202e}\x{2066}-\x{2069}]`)

const lineWidth = 100

// printer lays out terminal text or Markdown. It escapes everything but labels.
type printer struct {
	out      bytes.Buffer
	markdown bool
}

func (p *printer) heading(title string) {
	if p.markdown {
		fmt.Fprintf(&p.out, "\n### %s\n\n", escapeMarkdown(title))
	} else {
		fmt.Fprintf(&p.out, "\n%s\n", EscapeControls(title))
	}
}

// item prints a labeled paragraph, unless it is empty.
func (p *printer) item(label, value string) {
	if value == "" {
		return
	}
	if p.markdown {
		fmt.Fprintf(&p.out, "- **%s:** %s\n", label, escapeMarkdown(value))
		return
	}
	const indent = 13
	line := fmt.Sprintf("%-*s", indent, "  "+label+":")
	for word := range strings.SplitSeq(EscapeControls(value), " ") {
		if len(line) > indent && len(line)+len(word) >= lineWidth {
			fmt.Fprintln(&p.out, line)
			line = strings.Repeat(" ", indent)
		}
		line += " " + word
	}
	fmt.Fprintln(&p.out, line)
}

// table prints nothing if there are no rows.
func (p *printer) table(header []string, rows [][]string) {
	if len(rows) == 0 {
		return
	}
	if p.markdown {
		fmt.Fprintf(&p.out, "\n| %s |\n%s|\n", strings.Join(header, " | "), strings.Repeat("|---", len(header)))
		for _, row := range rows {
			for _, cell := range row {
				fmt.Fprintf(&p.out, "| %s ", strings.ReplaceAll(escapeMarkdown(cell), "|", `\|`))
			}
			fmt.Fprintln(&p.out, "|")
		}
		return
	}
	w := tabwriter.NewWriter(&p.out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\n%s\t\n", strings.Join(upperLabels(header), "\t"))
	for _, row := range rows {
		for _, cell := range row {
			fmt.Fprintf(w, "%s\t", EscapeControls(cell))
		}
		fmt.Fprintln(w)
	}
	w.Flush()
}

// upperLabels capitalizes the cells of a header, except those with a path, which is the name of a run.
func upperLabels(header []string) (cells []string) {
	for _, cell := range header {
		if !strings.Contains(cell, "/") {
			cell = strings.ToUpper(cell)
		}
		cells = append(cells, cell)
	}
	return cells
}

// labels escapes the cells of a header that come from files.
func (p *printer) labels(texts []string) (escaped []string) {
	for _, s := range texts {
		if p.markdown {
			s = strings.ReplaceAll(escapeMarkdown(s), "|", `\|`)
		}
		escaped = append(escaped, EscapeControls(s))
	}
	return escaped
}

// wrappedTable is table for cells of several lines, which it wraps to fit a terminal.
func (p *printer) wrappedTable(header []string, rows [][]string) {
	if p.markdown {
		p.table(header, rows)
		return
	}
	var lines [][]string
	for _, row := range rows {
		first := len(lines)
		for column, cell := range row {
			for i, line := range wrap(cell, lineWidth/len(header)-2) {
				if first+i == len(lines) {
					lines = append(lines, make([]string, len(header)))
				}
				lines[first+i][column] = line
			}
		}
		lines = append(lines, make([]string, len(header)))
	}
	p.table(header, lines[:max(len(lines)-1, 0)])
}

// wrap escapes s and breaks it into lines of up to width characters, at spaces where it can.
func wrap(s string, width int) (lines []string) {
	for paragraph := range strings.SplitSeq(s, "\n") {
		rest := []rune(EscapeControls(paragraph))
		for len(rest) > width {
			end, next := width, width
			for i := 1; i <= width; i++ {
				if rest[i] == ' ' {
					end, next = i, i+1
				}
			}
			lines, rest = append(lines, string(rest[:end])), rest[next:]
		}
		lines = append(lines, string(rest))
	}
	return lines
}

// EscapeControls makes line breaks, terminal escapes and bidirectional overrides visible.
func EscapeControls(s string) string {
	var b strings.Builder
	for _, r := range s {
		if unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

var markupWord = lazyregexp.New(`(?i)\S*([\\\x60*_~\[\]<>&$@#]|:[^\s\d]|:\d+:|www\.)\S*`)

// escapeMarkdown puts each word that could be inline markup into a code span. Backslash
// escapes would not stop GitHub from linking addresses and mentions.
func escapeMarkdown(s string) string {
	return markupWord.ReplaceAllStringFunc(EscapeControls(s), func(match string) string {
		word := strings.TrimRight(match, ".,:")
		fence, punctuation := "`", match[len(word):]
		for strings.Contains(word, fence) {
			fence += "`"
		}
		switch {
		case word == "":
			return match
		case len(fence) > 1:
			word = " " + word + " "
		}
		return fence + word + fence + punctuation
	})
}

func truncate(s string, limit int) string {
	if runes := []rune(s); len(runes) > limit {
		return string(runes[:limit]) + "…"
	}
	return s
}

// lastCharacters is truncate for a prompt, whose question is at its end.
func lastCharacters(s string, limit int) string {
	if runes := []rune(s); len(runes) > limit {
		return "…" + string(runes[len(runes)-limit:])
	}
	return s
}
