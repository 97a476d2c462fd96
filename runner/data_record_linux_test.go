package runner

import (
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/record"
)

func TestRecordCountsWrongAndIncompleteRows(t *testing.T) {
	cfg := chatConfig(t)
	cfg.Data.Holdout = 0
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
