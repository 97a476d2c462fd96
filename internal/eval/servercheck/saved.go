package servercheck

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"path"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
)

// savedRow is a line of eval --replies. That of a failed request has an error in place of a verdict.
type savedRow struct {
	Where    string `json:"where"`
	Prompt   string `json:"prompt"`
	Expected string `json:"expected"`
	*task.Verdict
	Error string `json:"error,omitempty"`
}

func writeReplies(w io.Writer, rows []row) error {
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	for _, r := range rows {
		line := savedRow{Where: r.Where, Prompt: r.Prompt, Expected: r.Answer, Verdict: r.verdict}
		if r.err != nil {
			line.Error = r.err.Error()
		}
		if err := out.Encode(line); err != nil {
			return err
		}
	}
	return nil
}

// rowKey identifies a row wherever its file is stored. place is its file's name and line, or "" for any.
type rowKey struct{ prompt, expected, place string }

// pairWithSaved gives the rows their replies in a file. A row with images must also have the same place,
// because its prompt does not identify them.
func pairWithSaved(rows []row, file string) error {
	saved, err := readSaved(file)
	if err != nil {
		return err
	}
	paired := false
	for i := range rows {
		r := &rows[i]
		if same := saved[rowKey{r.Prompt, r.Answer, path.Base(r.Where)}]; len(same) > 0 {
			r.saved = same[0]
			saved[rowKey{r.Prompt, r.Answer, path.Base(r.Where)}] = same[1:]
		} else if moved := saved[rowKey{r.Prompt, r.Answer, ""}]; len(moved) > 0 && len(r.Images) == 0 {
			r.saved = moved[0]
		}
		paired = paired || r.saved != nil
	}
	if !paired {
		return fmt.Errorf("%s has none of these prompts with their answers; write it with eval --task --replies, from the same model, rows and flags", file)
	}
	return nil
}

func readSaved(file string) (map[rowKey][]*task.Verdict, error) {
	content, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	saved := map[rowKey][]*task.Verdict{}
	number := 0
	for line := range bytes.Lines(content) {
		number++
		var s struct {
			savedRow
			Scored *bool `json:"correct"`
		}
		err := json.Unmarshal(line, &s)
		if len(bytes.TrimSpace(line)) == 0 || err == nil && s.Error != "" {
			continue
		}
		if err != nil || s.Verdict == nil || s.Scored == nil {
			return nil, fmt.Errorf("%s:%d: not a scored reply; name a file from eval --task --replies", file, number)
		}
		s.Correct = *s.Scored
		for _, place := range []string{path.Base(s.Where), ""} {
			key := rowKey{s.Prompt, s.Expected, place}
			saved[key] = append(saved[key], s.Verdict)
		}
	}
	return saved, nil
}

// compareWithSaved returns nil if no row has a saved reply.
func (c Check) compareWithSaved(answered []row) *record.ServerComparison {
	paired := filter(answered, func(r row) bool { return r.saved != nil })
	if paired == nil {
		return nil
	}
	var before, after []bool
	var indices []int
	var saved, served []*task.Verdict
	for _, r := range paired {
		indices = append(indices, r.index)
		saved = append(saved, r.saved)
		served = append(served, r.verdict)
		before = append(before, r.saved.Correct)
		after = append(after, r.verdict.Correct)
	}
	return &record.ServerComparison{
		Rows:         len(paired),
		SameAnswers:  len(paired) - len(filter(paired, row.differsFromSaved)),
		SavedCorrect: len(filter(paired, func(r row) bool { return r.saved.Correct })),
		TaskChange:   *score.PairedChange(before, after),
		Graded:       c.Task.CompareVerdicts(indices, saved, served),
	}
}
