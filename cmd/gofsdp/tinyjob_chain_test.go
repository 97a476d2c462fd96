package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// chainTable says how the stages of a chain are drawn. The first stage is always supervised, so that it memorizes its rows.
var chainTable = pairwise.Table{
	drawn("stages", "2 3"),
	drawn("kind", "completions dpo grpo"),
	drawn("third kind", "- completions dpo grpo", func(j jobChoice, value string) bool { return (value != "") == j.is("stages", "3") }),
	drawn("layout", "prompts messages"),
	drawn("scored", "holdout validation task"),
	drawn("first wording", "- system instruction rows"),
	drawn("data.holdout", "- 0.4"),
	drawn("data.seed", "- 1"),
	drawn("data.instruction", "- Sort."),
	drawn("train.lora.rank", "- 4"),
	drawn("scaling.num_workers", "1 2"),
}

const chainLabels = 4

// TestDrawnChainsScoreOnlyNewRows trains stages on random labels, each on the rows of the one before and some more.
// With FULL=1, the chains have every allowed pair of values.
func TestDrawnChainsScoreOnlyNewRows(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const samples, gateChains = 2000, 2
	chains := chainTable.Cover(testtier.Seed(t), samples)
	if !testtier.IsFull() {
		chains = chains[:gateChains]
	}
	bases := newTwinBases(t)
	for n, choice := range chains {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			t.Log(choice)
			job := jobChoice{"family": "qwen2", "tables": "untied", "vocabulary": "spare", "start": "local", "kind": "chats"}
			c := chain{tinyJob: newTinyJob(t, job, bases), choice: jobChoice(choice), trained: map[string]bool{}}
			c.write("chain.yaml", "{}")
			const config = "base/" + hfcache.TokenizerConfigFile // without its record, it is a model that others have trained
			c.write(config, strings.Replace(c.read(config), hfcache.RecordKey, "unused", 1))
			c.memorize()
			for i, kind := range strings.Fields(choice["kind"] + " " + choice["third kind"]) {
				c.trainStage(i+2, kind)
			}
		})
	}
}

// chain is a user who trains one stage after another.
type chain struct {
	*tinyJob
	choice  jobChoice
	trained map[string]bool // the rows of all stages so far, by chainPrompt
}

func chainPrompt(n int) string { return fmt.Sprint(100+n, " it") }

// writeRows writes the rows from first to end. A row's label is random, but the same in all files.
func (c *chain) writeRows(name, kind, before string, first, end int) (prompts []string) {
	type message = map[string]string
	var rows strings.Builder
	for n := first; n <= end; n++ {
		number := n
		if n == end { // one prompt repeats
			number = first
		}
		label := rand.New(rand.NewPCG(uint64(number), 1)).IntN(chainLabels)
		prompt, answer := before+chainPrompt(number), fmt.Sprint(label)
		row := map[string]any{"prompt": prompt, "completion": answer}
		if kind == "dpo" {
			row = map[string]any{"prompt": prompt, "chosen": answer, "rejected": fmt.Sprint((label + 1) % chainLabels)}
		} else if c.choice.is("layout", "messages") {
			row = map[string]any{"messages": []message{{"role": "user", "content": prompt}, {"role": "assistant", "content": answer}}}
		}
		mustSucceed(c.t, json.NewEncoder(&rows).Encode(row))
		prompts = append(prompts, chainPrompt(number))
	}
	c.write(name, rows.String())
	return prompts
}

func (c *chain) run(name string, keys map[string]string) {
	all := map[string]string{
		"run.name": name, "data.path": "[" + name + ".jsonl]", "scaling.threads": "1", "train.export": "f32", "train.export_best": "false",
		"train.patience": "0", "train.task.held_out": "true", "train.task.limit": "1000", "train.task.max_new_tokens": "3",
	}
	maps.Copy(all, keys)
	c.t.Log(c.mustPrint(append([]string{"train", "chain.yaml"}, setFlags(all)...)...))
}

// memorize trains the first stage.
func (c *chain) memorize() {
	keys := map[string]string{
		"model": c.model, "data.holdout": "0.2", "train.epochs": "120", "train.lr": "5e-3", "train.examples_per_step": "12", "train.eval_every": "0",
	}
	var before string
	switch c.choice["first wording"] {
	case "system":
		keys["data.system"] = "Be brief."
	case "instruction":
		keys["data.instruction"] = "Name it."
	case "rows":
		before = "Name it in a word.\n"
	}
	prompts := c.writeRows("stage1.jsonl", "completions", before, 0, 30)
	c.run("stage1", keys)
	c.checkStage("stage1", prompts)
	c.writeRows("plain.jsonl", "completions", "", 0, 30)
	recall := c.mustRun("eval", "runs/stage1/model", "plain.jsonl", "--task", "--json", "--set=data.allow=leaked_rows", "--threads=1")
	if accuracy := gjson.Get(recall, "score.accuracy").Float(); accuracy < 0.6 {
		c.t.Errorf("the first stage knows only %v of its rows, so a leak would not show", accuracy)
	}
}

func (c *chain) trainStage(number int, kind string) {
	name, end := fmt.Sprint("stage", number), 30*number
	keys := c.choice.keys()
	maps.Copy(keys, kindKeys[kind])
	keys["model"] = fmt.Sprintf("runs/stage%d/model", number-1)
	keys["train.steps"], keys["train.lr"] = "2", "1e-5"
	if kind == "grpo" {
		keys["train.grpo.max_completion_length"], keys["train.grpo.num_generations"] = "3", "2"
		keys["train.task.answer_marker"] = "none"
	}
	first := 0
	if !c.choice.is("scored", "holdout") { // these rows are half trained and half new
		c.writeRows("scored.jsonl", kind, "", end-45, end-15)
		first, keys["data.holdout"] = end-15, "0"
		keys[map[string]string{"validation": "data.validation", "task": "train.task.path"}[c.choice["scored"]]] = "[scored.jsonl]"
		keys["train.task.held_out"] = fmt.Sprint(c.choice.is("scored", "validation"))
	}
	prompts := c.writeRows(name+".jsonl", kind, "", first, end)
	c.run(name, keys)
	c.checkStage(name, prompts)
}

// checkStage expects the run to have scored only new rows, at chance, with the replies of all its exports.
func (c *chain) checkStage(name string, prompts []string) {
	_, run := c.loadRun(name)
	if h := run.Data.History; (h == nil) != (name == "stage1") || h != nil && h.Missing {
		c.t.Errorf("%s has the history %+v", name, h)
	}
	replies := map[string]string{}
	var questions strings.Builder
	if run.Task != nil {
		for line := range strings.Lines(c.read("runs/" + name + "/task_after.jsonl")) {
			replies[rowText.FindString(gjson.Get(line, "prompt").Str)] = gjson.Get(line, "reply").Str
		}
		const chance = 1.0 / chainLabels
		if n := float64(len(replies)); run.Task.Score.Accuracy > chance+4*math.Sqrt(chance*(1-chance)/n) {
			c.t.Errorf("%s scores %v on %v random labels", name, run.Task.Score.Accuracy, n)
		}
	}
	for _, prompt := range slices.Sorted(maps.Keys(replies)) {
		if c.trained[prompt] {
			c.t.Errorf("%s has scored %q, which an earlier stage has trained", name, prompt)
		}
		fmt.Fprintf(&questions, "{\"prompt\": %q}\n", prompt)
	}
	for _, prompt := range prompts {
		_, isScored := replies[prompt]
		c.trained[prompt] = c.trained[prompt] || !isScored
	}
	if len(replies) == 0 {
		c.t.Logf("%s has scored no row", name)
		return
	}
	c.write("questions.jsonl", questions.String())
	c.mustRun("checkpoint", "export", "runs/"+name, "runs/"+name+"/exported", "--precision", "f32")
	exports := []string{"model", "exported"}
	if run.Model.AdapterParameters > 0 {
		exports = append(exports, "adapter")
	}
	for _, export := range exports {
		out := c.mustRun("generate", "runs/"+name+"/"+export, "--input", "questions.jsonl", "--temperature=0", "--tokens=3", "--threads=1")
		for line := range strings.Lines(out) {
			if prompt, reply := rowText.FindString(gjson.Get(line, "prompt").Str), gjson.Get(line, "reply").Str; reply != replies[prompt] {
				c.t.Errorf("%s/%s replies %q to %q, and the run %q", name, export, reply, prompt, replies[prompt])
			}
		}
	}
}
