package initconfig

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
)

const (
	renderedPrompt  = "<|im_start|>user\nShip %d?<|im_end|>\n<|im_start|>assistant\n"
	infillingPrompt = "<|fim_prefix|>x%d = <|fim_suffix|>\n<|fim_middle|>"
)

// writeCodeModel writes a model with control tokens that are not special, as Qwen's for infilling are.
func writeCodeModel(t *testing.T, dir, template string) {
	writeModel(t, dir, template, "<|fim_prefix|>", "<|fim_suffix|>", "<|fim_middle|>", "<|doc|>", "<|end|>")
	file, err := os.ReadFile(dir + "/tokenizer.json")
	must(t, err)
	marks := regexp.MustCompile(`("content": ?"<\|(?:fim_\w+|doc|end)\|>"[^}]*"special": ?)true`)
	if n := len(marks.FindAll(file, -1)); n != 5 {
		t.Fatalf("found %d of the 5 tokens in:\n%s", n, file)
	}
	writeFile(t, dir+"/tokenizer.json", marks.ReplaceAllString(string(file), "${1}false"))
}

func promptRows(prompt, answers string, n int) string {
	return repeatRow(fmt.Sprintf(`{"prompt": %q, %s}`, prompt, answers), n)
}

// deriveByHand returns what a run makes of a config with only these keys.
func deriveByHand(t *testing.T, set ...string) (config.Config, error) {
	var cfg config.Config
	b := config.Bind(&cfg)
	for _, assignment := range set {
		b.Set(assignment)
	}
	must(t, b.Check())
	cfg, _, err := derive.NewRequest(cfg, b.Sources(), nil).Preview(t.Context(), cfg)
	return cfg, err
}

func TestFormattedPromptsStayPlainInAllObjectives(t *testing.T) {
	enterTempDir(t)
	writeCodeModel(t, "model", chatML)
	for prompt, formatted := range map[string]bool{
		renderedPrompt:  true,
		infillingPrompt: true,
		"<|fim_prefix|><|fim_suffix|>\n<|fim_middle|>x%d = ":  true,
		"<|doc|>Ship %d<|end|>":                               true,
		"<|doc|>Ship %d<|end|> Which pier?":                   false,
		"Ship %d? Do not write <|im_end|> or <|fim_prefix|>.": false,
		"Ship %d?<|im_end|>\n<|im_start|>assistant\n":         true,
		"Ship %d?": false,
	} {
		for answers, set := range map[string][]string{
			`"completion": "1"`:              nil,
			`"chosen": "1", "rejected": "2"`: {"train.objective=dpo"},
			`"answer": "1"`:                  {"train.objective=grpo", "train.grpo.rewards=[answer]"},
		} {
			writeFile(t, "rows.jsonl", promptRows(prompt, answers, 12))
			byInit, _, err := initialize(t, "model", "rows.jsonl", set...)
			must(t, err)
			byHand, err := deriveByHand(t, append(set, "model=model", "data.path=[rows.jsonl]")...)
			must(t, err)
			for maker, cfg := range map[string]config.Config{"init": byInit, "the run": byHand} {
				want := fmt.Sprintf(prompt, 0)
				if !formatted {
					want = "<|im_start|>user\n" + want + "<|im_end|>\n<|im_start|>assistant\n"
				}
				if got := firstPrompt(t, cfg); got != want {
					t.Errorf("%s, with %s: the prompt is %q, want %q", maker, answers, got, want)
				}
			}
		}
	}
}

func TestFormattedPromptsBorrowNoTemplate(t *testing.T) {
	enterTempDir(t)
	writeCodeModel(t, "m", chatML)
	writeCodeModel(t, "m-base", "")
	writeFile(t, "rows.jsonl", promptRows(infillingPrompt, `"completion": "1"`, 12))
	cfg, steps, err := initialize(t, "m-base", "rows.jsonl")
	if err != nil || cfg.Data.Template.Chat || cfg.Data.ChatTemplate != "" || strings.Contains(steps, "chat template") {
		t.Errorf("got the chat template %q, %+v and %v:\n%s", cfg.Data.ChatTemplate, cfg.Data.Template, err, steps)
	}
}

func TestFormattedPromptsBesideOthers(t *testing.T) {
	enterTempDir(t)
	writeCodeModel(t, "model", chatML)
	code := promptRows(infillingPrompt, `"completion": "1"`, 80)
	questions := promptRows("Ship %d?", `"completion": "1"`, 200)
	writeFile(t, "code.jsonl", code)
	writeFile(t, "questions.jsonl", questions)
	writeFile(t, "both.jsonl", code+questions)
	writeFile(t, "folder/code.jsonl", code)
	writeFile(t, "folder/questions.jsonl", questions)
	writeFile(t, "quotes.jsonl", promptRows(infillingPrompt, `"completion": "1"`, 9)+questions)
	writeFile(t, "alpaca.jsonl", strings.NewReplacer("prompt", "instruction", "completion", "output").Replace(code))
	writeFile(t, "boxes.jsonl", promptRows("<img>%d.png</img>Find <|im_start|>it<|im_end|>", `"completion": "1"`, 12))
	const conflict = "prompts such as code.jsonl:1 have control tokens of their own, but those such as questions.jsonl:1 need the chat template"
	for set, want := range map[string]string{
		"data.path=[questions.jsonl, code.jsonl]":                        conflict,
		"data.sources=[{path: [code.jsonl]}, {path: [questions.jsonl]}]": conflict,
		"data.path=[code.jsonl];data.validation=[questions.jsonl]":       conflict,
		"data.path=[code.jsonl];train.task.path=[questions.jsonl]":       conflict,
		"data.path=[folder]":       "those such as folder/questions.jsonl:1 need",
		"data.path=[both.jsonl]":   "those such as both.jsonl:81 need",
		"data.path=[alpaca.jsonl]": `the column "instruction" always becomes a chat`,

		"data.sources=[{path: [code.jsonl], template: {chat: false}}, {path: [questions.jsonl]}]": "",
		"data.path=[boxes.jsonl]":  "",
		"data.path=[quotes.jsonl]": "",
	} {
		cfg, err := deriveByHand(t, strings.Split("model=model;"+set, ";")...)
		if want == "" && (err != nil || !cfg.Data.Template.Chat) || want != "" && !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got chat: %t and the error %v; want chats, or %q", set, cfg.Data.Template.Chat, err, want)
		}
	}
	if _, err := deriveByHand(t, "model=model", "data.path=[alpaca.jsonl]", "data.template.chat=false"); err == nil {
		t.Error("instructions become chats although data.template.chat is false")
	}
}
