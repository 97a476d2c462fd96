//go:build sim && cgo

package main

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// growingEpisode observes several pages at once, so that it needs few passes to exhaust a pool.
const growingEpisode = `import itertools
numbers = itertools.count()

def play(row, model):
    number = next(numbers)  # equal episodes would share their pages
    first = model.chat(model.messages)["choices"][0]["message"]
    observation = {"role": "user", "content": f"{number} " + "\x01" * 520}
    model.chat([*model.messages, first, observation])
    return number
`

// Qwen3-8B with replies of up to 8,192 tokens gets a pool on eight L4s. Its twin runs out of a small one.
func TestTwinOfALongJobEvictsOnSimulatedGPUs(t *testing.T) {
	testtier.Full(t)
	job := drawnJob{model: "Qwen/Qwen3-8B", start: "hub", kind: "grpo", gpus: 8}
	user := newManualSite(t).newReader(t)
	user.mustRun("init", "run.yaml", "--model", job.model, "--data", "tasks.jsonl", "--lora", "--reward", "answer",
		"--prompt-column", "prompt", "--answer-column", "query",
		"--set", "train.grpo.max_completion_length=8192", "--set", "train.grpo.prompts_per_step=32")
	plan := user.mustRun("plan", "run.yaml", "--json", "--hardware", "g6.12xlarge", "--ranks", "8", "--nodes", "2")
	g := gjson.Get(plan, "grpo")
	if 2*g.Get("pool_tokens").Int() > g.Get("generation_batch").Int()*g.Get("cache_tokens").Int() {
		t.Fatalf("the pool should have at least twice as many sequences as full caches: %s", g)
	}
	var cfg config.Config
	config.Bind(&cfg).LoadFile(user.dir + "/run.yaml")
	w := newTwin(t, job, cfg, plan)
	t.Logf("%s: %v", g, w.Auto)
	w.Auto["train.grpo.generation_batch"], w.Auto["train.grpo.cache_tokens"], w.Auto["train.micro_batch"] = "3", "1152", "1"

	base := newTwinBases(t).get(t, twinBase{shape: manualModels()[w.Model], layers: w.ranks()})
	r := &twinRun{twin: w, manualReader: isolatedReader(t, t.TempDir())}
	r.env = append(r.env, `GOFSDP_SIM={"efa":true}`)
	r.write("game.py", growingEpisode)
	r.write("rows.jsonl", `{"prompt": "one"}`+"\n")
	r.write("run.yaml", `{model: `+base+`, data: {path: [rows.jsonl], sequence_length: 640, holdout: 0}, run: {checkpoint: {every: "off"}},
  train: {objective: grpo, steps: 1, warmup: 0, lora: {rank: 4}, grpo: {episode: "game.py:play", prompts_per_step: 1, num_generations: 3,
  max_completion_length: 4}}, scaling: {self_test: false}}`)
	t.Log(r.mustRun(slices.Concat([]string{"train", "run.yaml"}, w.layoutFlags(), r.placeFlags("twin", "sim"))...))
	run, err := record.LoadRun(r.dir + "/runs/twin/run.json")
	mustSucceed(t, err)
	strategy, _ := run.Strategy.Get()
	t.Logf("%s: %+v", strategy, run.Generation)
	if strategy != w.strategy() || run.Generation.Evictions == 0 {
		t.Errorf("want evictions under %s", w.strategy())
	}
	progress, err := os.ReadFile(r.dir + "/runs/twin/progress.csv")
	mustSucceed(t, err)
	lines := strings.Split(string(progress), "\n")
	column := slices.Index(strings.Split(lines[0], ","), "sampling/sampling_logp_difference/mean")
	text := strings.Split(lines[1], ",")[column]
	if gap, err := strconv.ParseFloat(text, 64); err != nil || gap > 0.02 {
		t.Errorf("the sampled and trained log-probabilities differ by %s", text)
	}
}
