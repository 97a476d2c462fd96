package initconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestGRPOHoldoutCountsDistinctPrompts(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	cfg, _, err := initGRPO(t, strings.Repeat(repeatRow(sumRow, 100), 30), Options{Rewards: []string{"answer"}})
	must(t, err)
	if share, prompts := cfg.Data.Holdout, cfg.Train.EvalPacks; share != maxPromptHoldout || prompts < 6 || prompts > 30 {
		t.Errorf("a share of %v is held out, and %d prompts are evaluated", share, prompts)
	}
}

func TestHoldoutByPrompt(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	const pair, preference = `{"prompt": "Lot %d?", "completion": "Trace %d."}`, `{"prompt": "Lot %d?", "chosen": "Trace %d.", "rejected": "No."}`
	for name, c := range map[string]struct {
		row           string
		rows, prompts int
		set           []string
		by            string
		holdout       float64
		note          string
	}{
		"distinct":         {pair, 600, 600, nil, "row", 0.05, ""},
		"repeated":         {pair, 600, 60, nil, "prompt", 0.1, ""},
		"few prompts":      {pair, 200, 4, nil, "row", 0.1, "200 rows have 4 distinct prompts, too few"},
		"turned on":        {pair, 200, 4, []string{"data.holdout_by=prompt"}, "prompt", 0.1, ""},
		"turned off":       {pair, 600, 60, []string{"data.holdout_by=row"}, "row", 0.05, ""},
		"nothing held out": {pair, 200, 4, []string{"data.holdout=0"}, "row", 0, ""},
		"preference pairs": {preference, 200, 50, nil, "row", 0.1, ""},
	} {
		var rows strings.Builder
		for i := range c.rows {
			fmt.Fprintf(&rows, c.row+"\n", i%c.prompts, i)
		}
		writeFile(t, "rows.jsonl", rows.String())
		cfg, next, err := initialize(t, "model", "rows.jsonl", c.set...)
		must(t, err)
		if cfg.Data.HoldoutBy != c.by || cfg.Data.Holdout != c.holdout ||
			!strings.Contains(next, c.note) || strings.Contains(next, "distinct prompts") != (c.note != "") {
			t.Errorf("%s: holds out %v by %s, and:\n%s", name, cfg.Data.Holdout, cfg.Data.HoldoutBy, next)
		}
	}
}

func TestFrequentPromptIsNotHeldOut(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "rows.jsonl", repeatRow(`{"prompt": "Lot %d?", "completion": "Fig."}`, 25)+repeatRow(`{"prompt": "A joke?", "completion": "Joke %d."}`, 75))
	seen := map[string]bool{}
	for seed := 0; seed < 20 && len(seen) < 2; seed++ {
		c, err := New(t.Context(), Options{
			Model: "model",
			Data:  []string{"rows.jsonl"},
			Set:   []string{fmt.Sprint("data.seed=", seed), "data.holdout=0.3"},
		}, t.Logf)
		must(t, err)
		seen[c.draft.cfg.Data.HoldoutBy] = true
		if c.draft.Data.HeldOut.Documents() > 55 {
			t.Errorf("seed %d: %d of 100 rows are held out", seed, c.draft.Data.HeldOut.Documents())
		}
		c.Close()
	}
	if len(seen) < 2 {
		t.Errorf("every seed gives %v", seen)
	}
}

func TestHoldoutGrowsPastDroppedPairs(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for useless := range 2 {
		writeRows(t, 40, func(i int) object {
			if i%2 == useless {
				return object{"prompt": fmt.Sprint("Lot ", i), "chosen": "No.", "rejected": "No."}
			}
			return object{"prompt": fmt.Sprint("Lot ", i), "chosen": fruit(i), "rejected": "No."}
		})
		for seed := range 2 {
			if out := runInit(t, Options{Set: []string{fmt.Sprint("data.seed=", seed), "data.min_kept=0.5"}}); out.stopped {
				t.Error(out.messages)
			}
		}
	}
}
