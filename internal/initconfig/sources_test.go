package initconfig

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestSourcesAreWrittenOnlyWhereNeeded(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "chats.jsonl", repeatRow(chatRow, 30))
	writeFile(t, "alpaca.jsonl", repeatRow(`{"instruction": "Add %d.", "output": "No."}`, 30))
	writeFile(t, "qa.csv", "question,answer\n"+repeatRow("Ship %d?,Pier %[1]d.", 30))
	writeFile(t, "qa2.csv", "question,answer\n"+repeatRow("Boat %d?,Quay %[1]d.", 30))
	writeFile(t, "odd.csv", "in,out\n"+repeatRow("Boat %d?,Quay %[1]d.", 30))
	writeFile(t, "book.txt", repeatRow("Line %d of the book.", 200))
	for _, c := range []struct {
		data, set string
		sources   int
		want      string // in the file, or in its error
	}{
		{"chats.jsonl alpaca.jsonl", "", 0, "path: [chats.jsonl, alpaca.jsonl]"},
		{"qa.csv qa2.csv", "", 0, "\n    prompt: \"{{ question }}\""},
		{"alpaca.jsonl qa.csv", "", 2, "\n      template:\n        prompt: \"{{ question }}\""},
		{"book.txt chats.jsonl qa.csv", "", 3, "% of the trained tokens\n    - path: [chats.jsonl]"},
		{"chats.jsonl book.txt", "", 2, "sequence_length: 512 "},
		{"chats.jsonl chats.jsonl", "", 1, "\n      repeat: 2\n"},
		{"chats.jsonl alpaca.jsonl", "data.sources.1.limit=9", 2, "\n      limit: 9 "},
		{"chats.jsonl odd.csv", "", 2, "data.sources.1.template.prompt: uses no column"},
	} {
		written, err := New(t.Context(), Options{Model: "model", Data: strings.Fields(c.data), Set: strings.Fields(c.set)}, t.Logf)
		must(t, err)
		var cfg config.Config
		b, got := config.Bind(&cfg), string(written.YAML())
		b.Load("run.yaml", written.YAML())
		if err := b.Check(); err != nil {
			got = err.Error()
		} else if _, err := checkRun(t, cfg, 8); err != nil || !cfg.Data.Template.Chat {
			t.Errorf("%s: %v with\n%s", c.data, err, got)
		}
		if len(cfg.Data.Sources) != c.sources || !strings.Contains(got, c.want) {
			t.Errorf("%s: want %d sources and %q in\n%s", c.data, c.sources, c.want, got)
		}
	}
}
