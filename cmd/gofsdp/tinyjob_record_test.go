package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const drawnInstruction = "Continue:"

// instructionKeys are the templates with which a file gives its rows drawnInstruction.
func (r *tinyJob) instructionKeys() map[string]string {
	switch {
	case !r.instructed():
		return nil
	case r.dpo():
		return map[string]string{
			"data.template.prompt": "{{ ['" + drawnInstruction + "', prompt] | chat }}",
			"data.template.chosen": "{{ chosen }}", "data.template.rejected": "{{ rejected }}",
		}
	}
	return map[string]string{"data.template.prompt": drawnInstruction + "\n\n{{ prompt }}", "data.template.completion": "{{ completion }}"}
}

func (r *tinyJob) read(name string) string {
	content, err := os.ReadFile(r.dir + "/" + name)
	mustSucceed(r.t, err)
	return string(content)
}

// removeTemplateStop makes the local model a base model, whose only stop token is the end of a text. It still writes the template's.
func (r *tinyJob) removeTemplateStop() {
	const end = "<|endoftext|>"
	tok, err := tokenizer.Load(r.dir + "/base/tokenizer.json")
	mustSucceed(r.t, err)
	id, _ := tok.ID(end)
	for _, name := range []string{"base/config.json", "base/generation_config.json", "base/tokenizer_config.json"} {
		content := regexp.MustCompile(`("eos_token_id": *)(\d+|\[[^\]]*\])`).ReplaceAllString(r.read(name), fmt.Sprint("${1}", id))
		content = strings.Replace(content, hfcache.RecordKey, "unused", 1)
		r.write(name, regexp.MustCompile(`("eos_token": *)"[^"]*"`).ReplaceAllString(content, `${1}"`+end+`"`))
	}
}

// rowText matches what a row contributes to a prompt.
var rowText = regexp.MustCompile(`\d+( [a-z]+)+`)

// compareChat expects generate --chat, without flags for the prompt, to give the reply that a run sampled.
func (r *tinyJob) compareChat(name, export string) {
	_, run := r.loadRun(name)
	const tokens = "16"
	sample := run.HeldOutSamples[0]
	out, all, err := r.output([]string{
		"generate", "runs/" + name + "/" + export, "--chat", "-p", rowText.FindString(sample.Prompt), "--temperature=0", "-n", tokens, "--threads=1",
	})
	if err != nil {
		r.t.Fatalf("generate --chat: %v\n%s", err, all)
	}
	out = string([]rune(out)) // run.json has U+FFFD for each invalid byte
	reply, want := strings.TrimRight(strings.TrimSuffix(out, "\n"), "\uFFFD"), sample.Tuned.Text
	startsEqually := reply != "" && strings.HasPrefix(want, reply) || sample.Tuned.FinishReason != "stop" && strings.HasPrefix(reply, want)
	isRounded := name == "job" && (r.computesRounded() || r.roundsExport())
	if !isRounded && !startsEqually && reply != strings.TrimRight(want, "\n") {
		r.t.Errorf("generate --chat gave %q, and the run %q to %q", reply, want, sample.Prompt)
	}
	// A tiny model's reply seldom depends on them.
	for part, has := range map[string]bool{"the system prompt": r.has("data.system"), "the instruction": r.hasInstruction()} {
		if strings.Contains(all, part) != has {
			r.t.Errorf("the run has %s: %t, but generate --chat printed:\n%s", part, has, all)
		}
	}
}

// servingFlags match what a server needs for a model, whatever its latest rows were.
var servingFlags = regexp.MustCompile(`--special --reverse-prompt|skip_special_tokens|--image-max-tokens \d+`)

// trainOnLaterRows runs a second stage on text without new tokens. Its config has no key about prompts or media.
func (r *tinyJob) trainOnLaterRows() {
	keys := map[string]string{
		"model": "runs/job/" + r.export(), "data.path": "[later.jsonl]", "data.holdout": "0.3", "train.steps": "1", "train.lr": "1e-4",
		"train.export": "f32", "train.sample.held_out": "1", "run.name": "later", "scaling.threads": "1",
	}
	export := r.export()
	if r.lora() && r.trainsEncoder() { // such an adapter is continued only on images
		keys["model"], export = "runs/job/exported", "model"
	} else if r.lora() {
		keys["train.lora.merge"] = "false"
	}
	w, n := twinRowWriter(), 100
	row := func() map[string]string {
		n++
		return map[string]string{"prompt": fmt.Sprint(n, " ", w.words(0.5)), "completion": w.words(0.3)}
	}
	if r.is("later rows", "prompts") {
		maps.Copy(keys, map[string]string{
			"train.objective": "grpo", "train.grpo.rewards": "[length:4]", "train.grpo.max_completion_length": "16",
			"train.grpo.prompts_per_step": "2", "train.grpo.num_generations": "2",
		})
	}
	r.write("later.jsonl", repeatRows(10, func() string {
		cells := row()
		if r.is("later rows", "prompts") {
			delete(cells, "completion")
		}
		line, err := json.Marshal(cells)
		mustSucceed(r.t, err)
		return string(line)
	}))
	r.write("later.yaml", "{}")
	r.t.Log(r.mustPrint(append([]string{"train", "later.yaml"}, setFlags(keys)...)...))
	cfg, run := r.loadRun("later")
	r.compareExportedFiles("later")

	prompt := run.HeldOutSamples[0].Prompt
	if !strings.Contains(prompt, r.jobChoice["data.system"]) || (strings.Count(prompt, drawnInstruction) == 1) != r.hasInstruction() {
		r.t.Errorf("the stage's prompt %q has not the system prompt and the instruction of the first", prompt)
	}
	if r.has("train.grpo.enable_thinking") && !strings.HasSuffix(prompt, "</think>\n\n") {
		r.t.Errorf("the stage's prompt %q turns thinking on again", prompt)
	}
	hasDropout := export == "adapter" && r.is("later rows", "examples") && !r.experts() // whose adapters record none
	if got, want := cfg.Train.LoRA.Dropout, r.cfg.Train.LoRA.Dropout; hasDropout && got != want {
		r.t.Errorf("the stage has a dropout of %v, want %v", got, want)
	}
	first, later := servingFlags.FindAllString(r.read("runs/job/serving.md"), -1), r.read("runs/later/serving.md")
	if strings.Contains(r.jobChoice["train.new_tokens"], hiddenToken) && !slices.Contains(first, "skip_special_tokens") {
		r.t.Errorf("the first stage's serving.md has only %q for %s", first, hiddenToken)
	}
	for _, flag := range first {
		if !strings.Contains(later, flag) {
			r.t.Errorf("the stage's serving.md has lost %s", flag)
		}
	}
	if !r.hasPlainPrompts() {
		r.compareChat("later", export)
	}
}

// rejectOtherEncoder expects the adapter's consumers to reject a base that differs in one value of its vision encoder.
func (r *tinyJob) rejectOtherEncoder() {
	mustSucceed(r.t, os.CopyFS(r.dir+"/other", os.DirFS(r.base)))
	const weights = "other/model.safetensors"
	f, err := safetensors.Open(r.dir + "/" + weights)
	mustSucceed(r.t, err)
	tensor, _ := f.Tensor(f.Names()[slices.IndexFunc(f.Names(), layout.IsVision)])
	mustSucceed(r.t, f.Close())
	content := []byte(r.read(weights))
	content[tensor.Offset+tensor.DType.Size()-1] ^= 0x80 // the sign of its first value
	r.write(weights, string(content))
	r.write("other.jsonl", repeatRows(4, twinRowWriter().chat))
	r.write("other.yaml", "{model: runs/job/adapter, data: {path: [other.jsonl], holdout: 0}, train: {lora: {base_model: ./other}}}")
	commands := [][]string{
		{"eval", "runs/job/adapter", "scored.jsonl", "--base", "./other"},
		{"generate", "runs/job/adapter", "-p", "so", "--base", "./other"},
		{"checkpoint", "export", "runs/job/adapter", "merged", "--base", "./other"},
	}
	if !r.trainsEncoder() { // such an adapter is continued only on images
		commands = append(commands, []string{"train", "other.yaml"})
	}
	for _, args := range commands {
		if _, all, err := r.output(args); err == nil || !strings.Contains(all, "weights of the vision encoder") {
			r.t.Errorf("%q with another encoder: got %v\n%s", args, err, all)
		}
	}
	const processor = "other/preprocessor_config.json"
	r.write(processor, strings.Replace(r.read(processor), "0.5", "0.4", 1))
	if _, all, err := r.output(commands[1]); r.images() && (err == nil || !strings.Contains(all, "image_mean")) {
		r.t.Errorf("with another image processor: got %v\n%s", err, all)
	}
}

func (r *tinyJob) hasPlainPrompts() bool { return r.has("data.template.chat") && !r.has("data.system") }

// samplesSingleMessages reports whether the job's samples are replies to one chat message, as those of generate --chat -p are.
func (r *tinyJob) samplesSingleMessages() bool {
	hasOtherPrompts := r.images() || r.dialogue() || r.is("kind", "tools", "episode") || r.has("data.assistant_prefill") || r.has("data.loss")
	return !r.hasPlainPrompts() && !hasOtherPrompts
}

func (r *tinyJob) trainsEncoder() bool {
	return r.has("train.vision.train") || strings.Contains(r.jobChoice["train.unfreeze"], "visual")
}
