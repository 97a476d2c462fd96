package report

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// These markers, each on its own line, delimit the part of a Markdown file that Splice
// replaces with the benchmark summary.
const (
	beginMarker = "<!-- bench:begin -->"
	endMarker   = "<!-- bench:end -->"
)

// Splice replaces the text between the bench:begin and bench:end markers in file with the
// table from Judged and a link to the set's page. Each marker must occur exactly once. The
// file is written atomically, and only if it changes.
func (s *Set) Splice(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	from, err := markerLine(text, beginMarker)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	to, err := markerLine(text, endMarker)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if to < from {
		return fmt.Errorf("%s: %s comes before %s; swap them", file, endMarker, beginMarker)
	}
	page, err := filepath.Rel(filepath.Dir(file), filepath.Join(s.Dir, PageFile))
	if err != nil {
		return fmt.Errorf("%s: cannot make a relative link to %s: %w", file, s.Dir, err)
	}
	var out bytes.Buffer
	out.Write(text[:from+len(beginMarker)])
	fmt.Fprintf(&out, "\nOn %s; [all tables and charts](%s).\n\n%s", s.machine(), filepath.ToSlash(page), s.Judged())
	out.Write(text[to:])
	if bytes.Equal(out.Bytes(), text) {
		return nil
	}
	return atomicfile.WriteOutput(file, atomicfile.Kind{}, atomicfile.Content(out.Bytes())) // the markers show its kind
}

// markerLine returns the byte offset of marker, which must be alone on exactly one line.
func markerLine(text []byte, marker string) (int, error) {
	at, found, offset := 0, 0, 0
	for line := range bytes.Lines(text) {
		if string(bytes.TrimSpace(line)) == marker {
			at = offset + bytes.Index(line, []byte(marker))
			found++
		}
		offset += len(line)
	}
	if found != 1 {
		return 0, fmt.Errorf("the marker %s occurs %s, want once; put the markers around the summary", marker, times(found))
	}
	return at, nil
}

func times(n int) string {
	switch n {
	case 0:
		return "0 times"
	case 2:
		return "twice"
	}
	return fmt.Sprintf("%d times", n)
}
