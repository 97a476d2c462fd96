package initconfig

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestWholeRows(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	rows := func(n, bytes int) string { return repeatRow(`{"text": "%04d`+strings.Repeat(" x", bytes/2-2)+`"}`, n) }
	writeFile(t, "chats.jsonl", repeatRow(chatRow, 40))
	for name, c := range map[string]struct {
		rows   string
		set    []string
		whole  bool
		length int // 0 is any
	}{
		"short":           {rows(200, 76), nil, true, 80},
		"a few rows":      {rows(30, 76), nil, true, 80},
		"up to 300":       {rows(200, 76) + rows(5, 300), nil, true, 304},
		"some long":       {rows(200, 76) + rows(20, 3000), nil, true, 512},
		"mostly long":     {rows(10, 76) + rows(20, 3000), nil, false, 0},
		"three chapters":  {rows(3, 1500), nil, false, 0},
		"turned off":      {rows(200, 76), []string{"data.whole_rows=false"}, false, 0},
		"turned on":       {rows(3, 1500), []string{"data.whole_rows=true"}, true, 1504},
		"short sequences": {rows(200, 76), []string{"data.sequence_length=64"}, false, 64},
		"long sequences":  {rows(200, 76), []string{"data.sequence_length=256"}, true, 256},
		"template":        {rows(200, 76), []string{"data.template.text=Q: {{ text }}."}, true, 96},
	} {
		writeFile(t, "rows.jsonl", c.rows)
		cfg, next, err := initialize(t, "model", "rows.jsonl", c.set...)
		must(t, err)
		if d := cfg.Data; d.WholeRows != c.whole || (cfg.Train.ExamplesPerStep > 0) != c.whole ||
			c.length > 0 && d.SequenceLength != c.length ||
			d.SharePrefixes || d.Template.Chat || cfg.Train.Task.HeldOut || strings.Contains(next, "chat") {
			t.Errorf("%s: got %+v with %d examples per step, and:\n%s", name, d, cfg.Train.ExamplesPerStep, next)
		}
	}

	writeFile(t, "rows.jsonl", rows(40, 900))
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"chats.jsonl", "rows.jsonl"}}, t.Logf)
	must(t, err)
	defer c.Close()
	if d := c.draft.cfg.Data; !d.WholeRows || d.SequenceLength != 912 || !d.SharePrefixes {
		t.Errorf("rows of text beside chats get %+v", d)
	}
}
