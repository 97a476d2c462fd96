package main

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// rowLayout is a row in which Q and A stand for a question and its answer, with the keys of the
// data section that read it.
type rowLayout struct {
	name, row string
	settings  map[string]string
}

var rowLayouts = []rowLayout{
	{"completion", `{"prompt":"Q","completion":"A"}`, nil},
	{"object", `{"prompt":"Q","completion":{"k":"A","n":null}}`, nil},
	{"lists", `{"prompt":[{"role":"user","content":"Q"}],"completion":[{"role":"assistant","content":"A"}]}`, nil},
	{"reasoning", `{"messages":[{"role":"user","content":"Q"},{"role":"assistant","content":"A","reasoning_content":"WHY"}]}`, nil},
	{"calls", `{"messages":[{"role":"user","content":"Q"},{"role":"assistant","content":null,"tool_calls":[{"name":"f","arguments":{"k":"A"}}]}]}`, nil},
	{"sharegpt", `{"system":"s","conversations":[{"from":"human","value":"Q"},{"from":"gpt","value":"A"}]}`, nil},
	{"alpaca", `{"instruction":"Q","input":"i","output":"A","prompt":"p","completion":"c"}`, map[string]string{"rows": "alpaca"}},
	{"template", `{"context":"c","question":"Q","answer":"A"}`, map[string]string{"template.prompt": "secret {{ context }} {{ question }}", "template.completion": "{{ answer }}"}},
	{"pairs", `{"prompt":"Q","chosen":"A","rejected":"x"}`, nil},
	{"pairs_template", `{"q":"Q","good":"A","bad":"x"}`, map[string]string{"template.prompt": "{{ q }}:", "template.chosen": "{{ good }}", "template.rejected": "{{ bad }}"}},
}

func (l rowLayout) rows(from, to int) (text string) {
	for i := from; i < to; i++ {
		text += strings.NewReplacer("Q", fmt.Sprint("n", i, "?"), "A",
			[]string{"y", "y", "no"}[i%3], "WHY", []string{"so", "", ""}[i%3]).Replace(l.row) + "\n"
	}
	return text
}

var modelFamilies = []func(dir string) error{
	func(dir string) error { return os.CopyFS(dir, os.DirFS(plainModel)) },
	func(dir string) error { return hubmodel.Write(dir, 1) },
	func(dir string) error { return hubmodel.WriteExperts(dir, "qwen3_moe") },
	func(dir string) error { return hubmodel.WriteVL(dir, "qwen3_vl") },
}

// workDir runs commands in a temporary directory.
type workDir struct {
	*testing.T
	dir string
}

func (w workDir) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w workDir) write(name, text string) {
	w.check(os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o666))
}

func (w workDir) read(name string) string {
	text, err := os.ReadFile(filepath.Join(w.dir, name))
	w.check(err)
	return string(text)
}

func (w workDir) gofsdp(args ...string) (stdout, stderr string) {
	w.Helper()
	var out, errs bytes.Buffer
	cmd := exec.CommandContext(w.Context(), "gofsdp", args...)
	cmd.Dir = w.dir
	cmd.Stdout = &out
	cmd.Stderr = &errs
	cmd.Env = append(cmd.Environ(), "XDG_CACHE_HOME="+w.dir, "GOMAXPROCS=1")
	err := cmd.Run()
	w.Logf("gofsdp %q\n%s", args, &errs)
	w.check(err)
	return out.String(), errs.String()
}

// equal requires a value, so that a renamed field cannot pass.
func (w workDir) equal(what string, got, want gjson.Result) {
	w.Helper()
	if !want.Exists() || !cmp.Equal(got.Value(), want.Value(), cmpopts.EquateApprox(1e-5, 1e-6)) {
		w.Errorf("%s: got %s, want %s", what, got.Raw, want.Raw)
	}
}

func jsonLines(text string) (values []gjson.Result) {
	for line := range strings.Lines(text) {
		values = append(values, gjson.Parse(line))
	}
	return values
}

// TestRunEvalGenerateAndExportAgree trains each layout with a drawn model and drawn settings.
func TestRunEvalGenerateAndExportAgree(t *testing.T) {
	testtier.Sampled(t)
	for seed := range 2 * len(rowLayouts) {
		layout := rowLayouts[seed%len(rowLayouts)]
		if !testing.Short() || seed%7 == 0 {
			t.Run(fmt.Sprint(seed, "_", layout.name), func(t *testing.T) {
				checkAgreement(workDir{t, t.TempDir()}, layout, rand.New(rand.NewPCG(uint64(seed), 1)))
			})
		}
	}
}

// drawnRun is a finished run in runs/a.
type drawnRun struct {
	export   string
	settings map[string]string // of the data section or a source
	mixed    bool              // it has sources, and no validation file
}

func trainDrawnRun(w workDir, layout rowLayout, r *rand.Rand) drawnRun {
	run := drawnRun{"runs/a/model", map[string]string{}, r.IntN(3) == 0}
	w.check(modelFamilies[r.IntN(len(modelFamilies))](filepath.Join(w.dir, "base")))
	w.write("base/config.json", strings.Replace(w.read("base/config.json"), `embeddings": 128`, `embeddings": 512`, 1))
	w.write("chat.jinja", hubmodel.ThinkingTemplate(hubmodel.ThinkingKinds[r.IntN(len(hubmodel.ThinkingKinds))]))
	w.write("train.jsonl", layout.rows(0, 12))
	w.write("test.jsonl", layout.rows(12, 15))
	args := []string{"train", "run.yaml"}
	set := func(assignment string) { args = append(args, "--set", assignment) }
	other := `{"text":"Q A"}`
	section := "data."
	files := "path: [train.jsonl], validation: [test.jsonl]"
	if strings.HasPrefix(layout.name, "pairs") {
		other = `{"id":1,"prompt":"Q!","chosen":"A","rejected":"x"}`
		set("train.objective=dpo")
	}
	if run.mixed {
		section, files = "data.sources.1.", "holdout: 0.4, sources: [{path: other.jsonl}, {path: train.jsonl}]"
		w.write("other.jsonl", rowLayout{row: other}.rows(0, 1))
	}
	w.write("run.yaml", `{model: ./base, run: {name: a}, data: {sequence_length: 256, chat_template: ./chat.jinja, `+files+`},
train: {steps: 2, warmup: 0, batch: 1, lr: 0.01, baseline: none, export: f32, export_best: false, sample: {held_out: 2, tokens: 1},
  task: {path: [test.jsonl], before: false, max_new_tokens: 6}}}`)
	maps.Copy(run.settings, layout.settings)
	maps.Copy(run.settings, []map[string]string{nil, {"template.chat": "true"}, {"system": "secret"}}[r.IntN(3)])
	for key, value := range run.settings {
		set(section + key + "=" + value)
	}
	set(fmt.Sprint("data.share_prefixes=", r.IntN(2) == 0))
	if r.IntN(2) == 0 {
		run.export = "runs/a/adapter"
		set("train.lora.rank=2")
	}
	w.gofsdp(args...)
	return run
}

func checkAgreement(w workDir, layout rowLayout, r *rand.Rand) {
	run := trainDrawnRun(w, layout, r)
	record := gjson.Parse(w.read("runs/a/run.json"))
	loss, _ := w.gofsdp("eval", run.export, "test.jsonl", "--json")
	if !run.mixed {
		w.equal("loss", gjson.Get(loss, "bits_per_byte"), gjson.Get(w.read("runs/a/result.json"), "eval_bits_per_byte"))
	}
	task, _ := w.gofsdp("eval", run.export, "test.jsonl", "--task", "--json", "--replies", "scored.jsonl")
	w.equal("task", gjson.Parse(task), record.Get("task"))

	lines, _ := w.gofsdp("generate", run.export, "--input", "test.jsonl", "--input", "train.jsonl", "--temperature", "0", "-n", "6")
	replies := jsonLines(lines)
	for i, scored := range jsonLines(w.read("scored.jsonl")) {
		// A task closes a think block that the template always opens, and may stop at the end of a line.
		closing, found := strings.CutPrefix(scored.Get("prompt").Str, replies[i].Get("prompt").Str)
		valid := strings.NewReplacer("\uFFFD", "", "<think>", "").Replace
		sameReply := closing == "" && strings.HasPrefix(valid(replies[i].Get("reply").Str), valid(scored.Get("reply").Str))
		if !found || !sameReply && strings.TrimSpace(closing) != "</think>" || replies[i].Get("expected").Str == "" {
			w.Errorf("generate gives %s, and eval %s", replies[i], scored)
		}
	}
	trained := record.Get("held_out_samples.#.prompt").Array() // decoded from the token cache
	if len(trained) == 0 {
		w.Error("the run has no samples")
	}
	for _, prompt := range trained {
		if !slices.ContainsFunc(replies, func(r gjson.Result) bool { return r.Get("prompt").Str == prompt.Str }) {
			w.Errorf("generate lacks training's prompt %q; its first row is %s", prompt.Str, replies[0])
		}
	}

	w.gofsdp("checkpoint", "export", "runs/a", "moved", "--precision", "f32")
	config := w.read("moved/tokenizer_config.json")
	if strings.Contains(config, "secret") {
		w.Errorf("the export has prompt text: %s", config)
	}
	w.write("question.jsonl", `{"question":"q"}`)
	_, warnings := w.gofsdp("generate", "moved", "--input", "question.jsonl", "-n", "1", "--set=data.system=", "--set=data.instruction=")
	args := []string{"eval", "moved", "test.jsonl", "--json", "--sequence-length", "256"}
	for key, value := range run.settings {
		if key == "template.chat" {
			continue // recorded
		}
		args = append(args, "--set", "data."+key+"="+value)
		if key != "system" && !strings.Contains(warnings, "data."+key) { // without a system prompt, generate would stop
			w.Errorf("the moved export does not name data.%s", key)
		}
	}
	moved, _ := w.gofsdp(args...)
	w.equal("loss of the checkpoint's export", gjson.Get(moved, "loss"), gjson.Get(loss, "loss"))
}
