package script

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// This file undoes the writes that may hold a stand-in value, from the records of gofsdp_script/journal.py.

// journalEntry is the state of a path before the script first wrote it.
type journalEntry struct {
	Path    string
	Existed bool
	Backup  string // "" if the file was too large
}

// standIn describes the moment at which the script first got a stand-in.
type standIn struct {
	Place string
	Files map[string][2]int64 // the size and the time in nanoseconds of each file that it had written
}

// undoStandIns resets the files that changed after the first stand-in, and returns those files and the stand-in's line.
func undoStandIns(dir string) (undone []string, place string, err error) {
	mark, markErr := os.ReadFile(filepath.Join(dir, "journal", "stand-in.json"))
	records, recordsErr := os.ReadFile(filepath.Join(dir, "journal", "entries.jsonl"))
	if markErr != nil || recordsErr != nil { // there was no stand-in, or no write
		return nil, "", nil
	}
	var first standIn
	if err := json.Unmarshal(mark, &first); err != nil {
		return nil, "", err
	}
	var entries []journalEntry
	seen := map[string]bool{} // several processes may record a path
	for line := range bytes.Lines(records) {
		var e journalEntry
		if json.Unmarshal(line, &e) == nil && !seen[e.Path] { // a killed process may leave half a line
			entries, seen[e.Path] = append(entries, e), true
		}
	}
	for _, e := range slices.Backward(entries) { // files before their folders
		info, statErr := os.Stat(e.Path)
		switch {
		case statErr != nil && e.Backup != "": // it may have been moved to a path that is undone
			err = errors.Join(err, os.MkdirAll(filepath.Dir(e.Path), 0o755), e.undo())
		case statErr != nil:
		case info.IsDir():
			if slices.ContainsFunc(undone, func(file string) bool { return isBelow(file, e.Path) }) {
				_ = os.Remove(e.Path) // it stays unless it is empty
			}
		case info.Size() == 0 || first.Files[e.Path] != [2]int64{info.Size(), info.ModTime().UnixNano()}:
			undone, err = append(undone, e.Path), errors.Join(err, e.undo())
		}
	}
	return undone, first.Place, err
}

func isBelow(path, dir string) bool {
	rest, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rest)
}

func (e journalEntry) undo() error {
	if !e.Existed {
		return os.Remove(e.Path)
	}
	if e.Backup == "" {
		return fmt.Errorf("%s may hold init's stand-ins for replies or losses, and was too large to restore; delete it", e.Path)
	}
	backup, err := os.Open(e.Backup)
	if err != nil {
		return err
	}
	defer backup.Close()
	return writeFrom(e.Path, backup, 0o600)
}
