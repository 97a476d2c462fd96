package initconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

func TestLongExamplesStayWhole(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", "")
	shape, _ := model.Builtin("tiny")
	shape.Layers, shape.MaxPositions = 1, 16384
	writeFile(t, "model/config.json", string(shape.JSON()))
	prompt := `{"prompt": "%d ` + strings.Repeat("long ", 2000) + `", `
	for _, row := range []string{prompt + `"completion": "yes"}`, prompt + `"chosen": "yes", "rejected": "no"}`} {
		writeFile(t, "rows.jsonl", repeatRow(row, 20))
		c, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}}, t.Logf)
		must(t, err)
		want := map[string]int{"sft": 10016, dpo: 10048}[c.draft.cfg.Train.Objective]
		length := c.draft.cfg.Data.SequenceLength
		reason := c.draft.reasons["data.sequence_length"]
		if length != want || !strings.HasPrefix(reason, "holds every example") {
			t.Errorf("the length is %d: %s", length, reason)
		}
		for memory, cluster := range map[int64]bool{1 << 20: true, 1 << 40: false} {
			c.draft.Notes = nil
			advisor{c.draft}.noteLongSequences(memory)
			if len(c.draft.Notes) != 1 || !strings.Contains(c.draft.Notes[0], fmt.Sprint(want, " tokens needs")) ||
				strings.Contains(c.draft.Notes[0], "cluster") != cluster {
				t.Errorf("with %d bytes: %q", memory, c.draft.Notes)
			}
		}
	}
}
