package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/google/go-cmp/cmp"
)

var (
	printedNote   = regexp.MustCompile(`(?m)^(?:note|warning|before training): [^;\n]*`)
	printedNumber = regexp.MustCompile(`\b\d+(?:[.,]\d+)*`)
)

// recordNotes keeps the notes and warnings in a command's output, without their remedies and figures.
func (r manualReader) recordNotes(command, output string) {
	if r.notes == nil {
		return
	}
	for _, note := range printedNote.FindAllString(output, -1) {
		fmt.Fprintf(r.notes, "%s: %s\n", command, printedNumber.ReplaceAllString(note, "N"))
	}
}

// compareNotes compares what was recorded with a page's file in testdata/notes. Without a file, a page must print none.
// The pages shorten their output, so a new note would otherwise go unnoticed.
func (r manualReader) compareNotes(page string) {
	file := "testdata/notes/" + strings.TrimSuffix(filepath.Base(page), ".md") + ".txt"
	got := r.notes.String()
	if *rewrite && got == "" {
		mustSucceed(r.t, os.RemoveAll(file))
	} else if *rewrite {
		mustSucceed(r.t, os.WriteFile(file, []byte(got), 0o666))
	}
	want, _ := os.ReadFile(file)
	if diff := cmp.Diff(string(want), got); diff != "" {
		r.t.Errorf("the notes differ from %s (-want +got); if a reader needs them, pass -rewrite:\n%s", file, diff)
	}
}

// writeTutorialRows writes as many rows as the tutorial has, because init's choices depend on their number.
func (r manualReader) writeTutorialRows() {
	for name, state := range map[string]string{"train.jsonl": "lost", "test.jsonl": "gone"} {
		var rows strings.Builder
		for i := range 1000 {
			fmt.Fprintf(&rows, `{"text": "My card %d is %s.", "intent": "card %d"}`+"\n", i, state, i%77)
		}
		r.write(name, rows.String())
	}
}
