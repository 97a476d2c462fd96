package report

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
)

// Document is a Report, Diff or Listing.
type Document interface{ print(*printer) }

// Print writes doc as "text", "markdown" or "json".
func Print(w io.Writer, doc Document, format string) error {
	if format == "json" {
		e := json.NewEncoder(w)
		e.SetIndent("", "  ")
		return e.Encode(doc)
	}
	p := &printer{markdown: format == "markdown"}
	doc.print(p)
	_, err := w.Write(trailingSpace.ReplaceAll(bytes.TrimLeft(p.out.Bytes(), "\n"), nil))
	return err
}

var trailingSpace = regexp.MustCompile(`(?m) +$`)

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
	const indent, width = 13, 100
	line := fmt.Sprintf("%-*s", indent, "  "+label+":")
	for word := range strings.SplitSeq(EscapeControls(value), " ") {
		if len(line) > indent && len(line)+len(word) >= width {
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
	fmt.Fprintf(w, "\n%s\t\n", strings.ToUpper(strings.Join(header, "\t")))
	for _, row := range rows {
		for _, cell := range row {
			fmt.Fprintf(w, "%s\t", EscapeControls(cell))
		}
		fmt.Fprintln(w)
	}
	w.Flush()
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

var markupWord = regexp.MustCompile(`(?i)\S*([\\\x60*_~\[\]<>&$@#]|:[^\s\d]|:\d+:|www\.)\S*`)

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
