package drift

import (
	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
)

// Training is what the remedies for a drift depend on. The zero value is for a model whose run is unknown.
type Training struct {
	Known                         bool
	Supervised                    bool
	Key                           string // whose value keeps the model close to its start, or ""
	ContinuesAdapter              bool   // the drift then includes that of the earlier stages
	ReplayExamples, ReplayPrompts int    // as in record.Data
}

func (t Training) remedies() (remedies []string) {
	const addReplay = "repeat gofsdp init with --replay --force, which sets data.replay: 0.1, and train again"
	replays := t.ReplayExamples > 0
	for _, r := range []struct {
		applies bool
		text    string
	}{
		{!t.Known, "after supervised training: train again with gofsdp init --replay, or with a higher data.replay"},
		{!t.Known, "after DPO or GRPO: raise beta, or lower the learning rate"},
		{t.Supervised && !replays, addReplay},
		{replays && t.ReplayExamples < generalprompts.MaxReplayCopies*t.ReplayPrompts, "raise data.replay above the share of the examples that it had"},
		{t.ReplayExamples > t.ReplayPrompts, "name more prompts in data.replay_prompts"},
		{t.ContinuesAdapter && (!t.Supervised || replays), "check the earlier stage with gofsdp eval --drift, since this drift includes it; if it warns too, repeat that stage with its remedy"},
		{t.Key != "", "raise " + t.Key},
		{replays || t.Known && !t.Supervised, "lower train.lr"},
	} {
		if r.applies {
			remedies = append(remedies, r.text)
		}
	}
	return remedies
}
