package starter

import (
	"strings"
	"testing"
)

func TestGRPOHoldoutCountsDistinctPrompts(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	cfg, _, err := initGRPO(t, strings.Repeat(repeatRow(sumRow, 100), 30), Options{Rewards: []string{"answer"}})
	must(t, err)
	if share, prompts := cfg.Data.Holdout, cfg.Train.EvalPacks; share != maxPromptHoldout || prompts < 6 || prompts > 30 {
		t.Errorf("a share of %v is held out, and %d prompts are evaluated", share, prompts)
	}
}
