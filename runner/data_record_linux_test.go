package runner

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestRecordCountsWrongAndIncompleteRows(t *testing.T) {
	cfg := chatConfig(t)
	cfg.Data.Holdout = 0
	cfg.Data.Allow = []string{data.AllowTemplateMismatch}
	const (
		question = `{"messages": [{"role": "user", "content": "Q"}, `
		rows     = question + `{"role": "assistant", "content": "A"}], "label": false}` + "\n" +
			question + `{"role": "assistant", "content": "B", "reasoning": "first"}]}` + "\n" +
			question + `{"role": "assistant", "content": "C", "reasoning": "second"}]}` + "\n"
	)
	writeFile(t, "chats.jsonl", rows)
	result, err := Train(t.Context(), cfg, Options{})
	must(t, err)
	rec, err := record.LoadRun(filepath.Join(result.Dir, "run.json"))
	must(t, err)
	if rec.Data.MarkedWrongRows != 1 || rec.Data.IncompleteRows != 2 {
		t.Errorf("got %+v, want 1 row marked as wrong and 2 incomplete ones", rec.Data)
	}
}

func TestReportAndCardCountOmittedRows(t *testing.T) {
	cfg := chatConfig(t)
	cfg.Data.Holdout = 0
	cfg.Data.BadRows, cfg.Data.MinKept = "skip", 0.4
	const row = `{"messages": [{"role": "user", "content": %q}, {"role": "assistant", "content": %q}]}` + "\n"
	long := strings.Repeat("long ", cfg.Data.SequenceLength)
	const unanswered = `{"messages": [{"role": "user", "content": "T"}]}` + "\n"
	writeFile(t, "chats.jsonl", fmt.Sprintf(row+row+row, "Q", "A", "R", long, "S", long)+unanswered+strings.Repeat("{broken\n", 3))
	result := mustTrain(t, cfg)
	const want = "The run read 7 rows: 3 trained, 0 held out, 4 left out (3 skipped as bad, 1 with nothing to predict). It cut 2 rows"
	for _, name := range []string{"report.html", "model/README.md"} {
		if !strings.Contains(readFile(t, result.Dir, name), want) {
			t.Errorf("%s lacks %q; the record has %+v", name, want, result.Record.Data)
		}
	}
}
