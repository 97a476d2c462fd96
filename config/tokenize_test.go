package config

import (
	"slices"
	"testing"
)

func TestListItemsWithColonsNeedNoQuotes(t *testing.T) {
	const list = `[score.py:odd, length:200, pattern:(?:a:#b), 'pattern:a: b']`
	want := []string{"score.py:odd", "length:200", "pattern:(?:a:#b)", "pattern:a: b"}
	for _, train := range []string{
		"train: {objective: grpo, grpo: {rewards: " + list + "}}",
		`train: {"objective":"grpo", "grpo":{"rewards":` + list + "}}",
		"train:\n  objective: grpo\n  grpo:\n    rewards: " + list,
	} {
		var c Config
		b := Bind(&c)
		b.Load("run.yaml", []byte("data:\n  path: [s3://bucket/rows.jsonl]\n  system: |\n    At 9:30\n"+train))
		if err := b.Check(); err != nil || !slices.Equal(c.Train.GRPO.Rewards, want) || c.Data.System != "At 9:30\n" {
			t.Errorf("%s: got %q, %q and %v", train, c.Train.GRPO.Rewards, c.Data.System, err)
		}
	}
}
