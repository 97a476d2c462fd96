package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestUncommittedFilesAreSkippedUnlessNamed(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"part-0.jsonl":              growingRows(promptRowFormat, 0, 400),
		"_temporary/0/part-1.jsonl": growingRows(promptRowFormat, 1, 300),
	})
	for below, want := range map[string]int{"": 30, "/*": 30, "/**/*.jsonl": 30, "/_temporary": 40, "/_temporary/*/*.jsonl": 40} {
		s := fixture(t, testTemplate, "unused", "")
		s.Path = []string{dir + below}
		d := mustOpen(t, s, Options{})
		if corrected := slices.Contains(d.Corrections(), uncommittedCorrection); d.Stats.Documents != want || corrected != (want == 30) {
			t.Errorf("%q: %d rows with the corrections %q, want %d", below, d.Stats.Documents, d.Corrections(), want)
		}
	}
}

func TestChatWithTooManyMessagesIsABadRow(t *testing.T) {
	const exchange = `{"role":"user","content":"a"},{"role":"assistant","content":"b"}`
	long := "[" + strings.Repeat(exchange+",", 5000) + exchange + "]"
	pairs := "[" + strings.Repeat(`["user","a"],["assistant","b"],`, 5000) + `["user","a"]]`
	good := growingRows(`{"messages":[{"role":"user","content":%q},{"role":"assistant","content":"b"}]}`, 0, 400)
	for _, messages := range []string{long, fmt.Sprintf("%q", long), pairs} {
		s := fixture(t, testTemplate, "unused", "")
		s.Path = []string{writeFiles(t, map[string]string{"a.jsonl": good + `{"messages":` + messages + "}\n"})}
		_, err := Open(t.Context(), s, Options{})
		wantError(t, err, "a.jsonl:31", "limit of 10000 messages")
		s.BadRows = skipBadRows
		if d := mustOpen(t, s, Options{}); d.Stats.Skipped != 1 || d.Stats.Documents != 30 {
			t.Errorf("%.30s: %+v", messages, d.Stats)
		}
	}
}
