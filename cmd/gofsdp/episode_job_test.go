package main

import (
	"encoding/json"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Calls of 8,192 tokens need no choice beyond init's for Qwen3.5-4B on eight L4s.
func TestEpisodeJobFitsAndItsTwinFinishes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	job := drawnJob{model: "Qwen/Qwen3.5-4B", start: "hub", kind: "episode", gpus: 8}
	user := newManualSite(t).newReader(t)
	user.mustRun("init", "run.yaml", "--model", job.model, "--data", "tasks.jsonl", "--lora", "--episode", "game.py:play",
		"--set", "train.grpo.max_prompt_length=7168", "--set", "train.grpo.max_completion_length=1024")
	plan := user.mustRun("plan", "run.yaml", "--json", "--hardware", "g6.12xlarge", "--ranks", "8", "--nodes", "2")
	if !gjson.Get(plan, "fits").Bool() || gjson.Get(plan, "grpo.generation_batch").Int() < 8 {
		t.Fatalf("a rank should have room for a whole group's caches:\n%s", plan)
	}
	var cfg config.Config
	config.Bind(&cfg).LoadFile(user.dir + "/run.yaml")
	twin := newTwin(t, job, cfg, plan)
	line, err := json.Marshal(twin)
	mustSucceed(t, err)
	t.Logf("sequences of %d tokens; twin: %s", cfg.Data.SequenceLength, line)
	t.Run("twin", func(t *testing.T) {
		testtier.Full(t)
		twin.run(t, newTwinBases(t), "cpu")
	})
}
