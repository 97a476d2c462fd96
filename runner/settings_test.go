package runner

import (
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestChangesSinceComparesHubQueries(t *testing.T) {
	var cfg config.Config
	config.Bind(&cfg)
	cfg.Data.Path = []string{"hf://datasets/o/n?config=en&split=x", "rows.jsonl"}
	for saved, want := range map[string]int{
		"[hf://datasets/o/n?config=en&split=x rows.jsonl]": 0,
		"[hf://datasets/o/n?config=fr&split=x rows.jsonl]": 1,
		"[hf://datasets/o/n?REDACTED rows.jsonl]":          0, // an earlier release
		"[hf://datasets/o/other?REDACTED rows.jsonl]":      1,
	} {
		settings := trainingSettings(cfg)
		settings["data.path"] = saved
		if got := changesSince(&cfg, settings); len(got) != want {
			t.Errorf("since %s: got %v, want %d changes", saved, got, want)
		}
	}
}
