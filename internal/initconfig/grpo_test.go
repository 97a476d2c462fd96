package initconfig

import (
	"cmp"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

const sumRow = `{"question": "%d+0?", "answer": %[1]d}`

// initGRPO returns the configuration as it is read back, and the next steps.
func initGRPO(t *testing.T, rows string, o Options) (cfg config.Config, steps string, err error) {
	t.Helper()
	writeFile(t, "rows.jsonl", rows)
	o.Model, o.Data = cmp.Or(o.Model, "model"), []string{"rows.jsonl"}
	c, err := New(t.Context(), o, t.Logf)
	if err != nil {
		return cfg, "", err
	}
	defer c.Close()
	b := config.Bind(&cfg)
	b.Load("run.yaml", c.YAML())
	must(t, b.Check())
	var out strings.Builder
	must(t, c.WriteNextSteps(&out, "run.yaml"))
	return cfg, out.String(), nil
}

func TestGRPOConfigRunsOnOneAndEightRanks(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	rewards := []string{"answer", `pattern:^[a-z]{1,3}: 'x' "y" # z$`, `pattern:\d{1,2}` + strings.Repeat("x?", 50), "length:40"}
	for _, c := range []struct{ rows, perStep, minSteps, updates int }{
		{10, 8, 5, 1}, {200, 8, minGRPOSteps, 1}, {3600, 16, targetGRPOSteps, 4},
	} {
		outlier := `{"question": "` + strings.Repeat("long ", 2000) + `", "answer": 1}`
		cfg, _, err := initGRPO(t, repeatRow(sumRow, c.rows)+outlier, Options{Rewards: rewards})
		must(t, err)
		s := cfg.Train
		if !slices.Equal(s.GRPO.Rewards, rewards) || s.GRPO.PromptsPerStep != c.perStep ||
			s.GRPO.MaxCompletionLength <= 40 || !s.EvalFirst || s.Optimizer.WeightDecay != 0 {
			t.Errorf("%d rows: %+v", c.rows, s)
		}
		if s.GRPO.UpdatesPerRollout != c.updates {
			t.Errorf("%d rows: %d updates per rollout, want %d", c.rows, s.GRPO.UpdatesPerRollout, c.updates)
		}
		cfg.Scaling.Sharding.Strategy = "shard_grad_op"
		for _, ranks := range []int{1, defaultGPUs} {
			r, err := train.Check(t.Context(), train.Work{Model: cfg.Model, Data: cfg.Data, Train: s, SkipWeights: true},
				train.RankEnv{Ranks: ranks, Sharding: cfg.Scaling.Layout()}, device.Info{}, nil)
			must(t, err)
			if p := r.Data.Prompts; s.StepsOverPrompts(len(p.Train)) < c.minSteps || len(p.HeldOut) == 0 || r.Data.Stats.Dropped != 1 {
				t.Errorf("%d rows: %d epochs of %d prompts; %+v", c.rows, s.Epochs, len(p.Train), r.Data.Stats)
			}
			must(t, r.Close())
		}
	}
}

func TestGRPOAnswerMarkerAndCompletionLength(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeModel(t, "thinker", chatML+`{% if add_generation_prompt and enable_thinking is false %}<think></think>{% endif %}`)
	asks := func(request string) string { return `{"question": "%d? ` + request + `", "answer": 2}` }
	for name, c := range map[string]struct {
		row, last, model, set, pattern, note string
		marker                               score.Marker
		length                               int // 0 for smallModelLength
		plain, instructs                     bool
	}{
		"numbers":        {row: sumRow, marker: score.LastNumber},
		"mostly numbers": {row: sumRow, last: `{"question": "When?", "answer": "Monday"}`, marker: score.Boxed, instructs: true},
		"own system":     {row: sumRow, last: `{"question": "When?", "answer": "Monday"}`, set: "data.system=Add.", marker: score.LastNumber},
		"GSM8K":          {row: `{"question": "%d?", "answer": "First add the two numbers.\n#### 1,200"}`, marker: score.LastNumber},
		"result line":    {row: `{"question": "%d?", "answer": "First add the two numbers.\nThe answer is: 12"}`, marker: score.LastNumber},
		"fractions":      {row: `{"question": "%d?", "answer": "\\frac12"}`, marker: score.Boxed, instructs: true},
		"own tags":       {row: asks("Use <SOLUTION></SOLUTION>."), pattern: "(?s)<SOLUTION>(.*?)</SOLUTION>"},
		"options":        {row: asks(`Answer: (A) 1 (B) 2  #### comment`), marker: score.LastNumber},
		"codes":          {row: `{"prompt": "%d?", "answer": "02134"}`, length: directLength, note: "exact text"},
		"dates":          {row: `{"prompt": "%d?", "answer": "2020-01-05"}`, length: directLength, note: "exact text"},
		"decimal comma":  {row: `{"prompt": "%d?", "answer": "12,25"}`, marker: score.Boxed, instructs: true, note: "decimal comma"},
		"verl's object":  {row: `{"prompt": "%d in JSON?", "reward_model": {"ground_truth": {"target": 8}}}`, length: directLength},
		"JSON field":     {row: asks(`Reply as {\"answer\": N, \"confidence\": P}.`), pattern: `"answer"\s*:\s*"?([^"\n]*?)"?\s*(?:,\s*"|\})`},
		"list of one":    {row: `{"prompt": "%d?", "answer": ["15625"]}`, marker: score.LastNumber},
		"box":            {row: asks(`Use \\boxed{}.`), marker: score.Boxed},
		"tags":           {row: asks("Use <answer> tags."), marker: score.Tags},
		"hashes":         {row: asks(`Put the result after \"####\".`), marker: score.Hashes},
		"line":           {row: asks("End with Answer: $Answer"), marker: score.Line},
		"system":         {row: `{"prompt": "%d?", "answer": 2}`, set: "data.system=<answer>", marker: score.Tags},
		"cue":            {row: asks(`\n#### Question\nAnswer:`), marker: score.LastNumber},
		"formulas":       {row: `{"problem": "%d?", "answer": "x^2", "solution": "` + strings.Repeat("a", 300) + `"}`, marker: score.Boxed, length: 320, instructs: true},
		"solutions":      {row: `{"problem": "%d?", "solution": "So it is \\boxed{x}"}`, marker: score.Boxed, instructs: true},
		"plain formulas": {row: `{"problem": "%d?", "answer": "x^2"}`, set: "data.template.chat=false", marker: score.Boxed, plain: true, note: `do not ask for \boxed`},
		"text":           {row: `{"prompt": "%d?", "answer": "Rome"}`, length: directLength, note: `exact text, such as "Rome"`},
		"list":           {row: `{"prompt": "List %d.", "answer": ["Rome", "Roma"]}`, length: directLength, note: aliasesKey},
		"rendered":       {row: `{"prompt": "<|im_start|>%d?", "answer": {"a": 1}}`, length: directLength, plain: true},
		"own pattern":    {row: sumRow, set: answerPatternKey + "==(.+)", pattern: "=(.+)"},
		"thinking":       {row: sumRow, model: "thinker", set: "data.sequence_length=4096", marker: score.LastNumber, length: thinkingLength},
		"no thinking":    {row: sumRow, model: "thinker", set: "train.grpo.enable_thinking=false", marker: score.LastNumber},
	} {
		cfg, steps, err := initGRPO(t, repeatRow(c.row, 20)+c.last, Options{
			Model: c.model, Rewards: []string{"answer"}, Set: strings.Fields(c.set),
		})
		must(t, err)
		s := cfg.Train
		if s.Task.AnswerMarker != string(cmp.Or(c.marker, "auto")) || s.Task.AnswerPattern != c.pattern ||
			s.GRPO.MaxCompletionLength != cmp.Or(c.length, smallModelLength) ||
			cfg.Data.Template.Chat == c.plain || strings.Contains(cfg.Data.System, `\boxed{}`) != c.instructs || !strings.Contains(steps, c.note) {
			t.Errorf("%s: marker %q, %d tokens, system %q, %+v\n%s", name, s.Task.AnswerMarker,
				s.GRPO.MaxCompletionLength, cfg.Data.System, cfg.Data.Template, steps)
		}
	}
}

func TestGRPORejectsObjectsThatNoPromptAsksFor(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	rows := repeatRow(`{"prompt": "Who is %d? Use <answer>.", "reward_model": {"ground_truth": {"target": ["Bob"]}}}`, 20)
	_, _, err := initGRPO(t, rows, Options{Rewards: []string{"answer"}})
	if err == nil || !strings.Contains(err.Error(), "--answer-column reward_model.ground_truth.NAME") {
		t.Errorf("got %v", err)
	}
}

func TestGRPORejectsListsThatNoPromptAsksFor(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	rows := repeatRow(`{"question": "Who is %d?", "answer": ["Bob", "Robert"]}`, 20)
	_, _, err := initGRPO(t, rows, Options{Rewards: []string{"answer"}})
	for _, remedy := range []string{aliasesKey + "=true", aliasesKey + "=false"} {
		if err == nil || !strings.Contains(err.Error(), remedy) {
			t.Errorf("got %v, want %s", err, remedy)
		}
		_, _, err := initGRPO(t, rows, Options{Rewards: []string{"answer"}, Set: []string{remedy}})
		must(t, err)
	}
}

func TestGRPOPromptHasTheBodyOfItsQuestion(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	rows := repeatRow(`{"body": "A farmer sells two of the %d figs that she picked on Monday.", "question": "How many did she sell?", "answer": 2}`, 20)
	cfg, _, err := initGRPO(t, rows, Options{Rewards: []string{"answer"}})
	must(t, err)
	if prompt := cfg.Data.Template.Prompt; !strings.Contains(prompt, "body") {
		t.Errorf("the prompt is %q", prompt)
	}
}

func TestGRPOErrors(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "r.py", "def f(): pass\n")
	for want, o := range map[string]Options{
		"use gofsdp init --reward": {},
		"needs a reward":           {Set: []string{"train.objective=grpo"}},
		"no row has an answer":     {Rewards: []string{"answer"}},
		"unknown reward":           {Rewards: []string{"anser"}},
		"does not define g":        {Rewards: []string{"r.py:g"}},
		"selects GRPO":             {Rewards: []string{"json"}, Set: []string{"train.objective=dpo"}},
		"/ num_generations":        {Rewards: []string{"json"}, Set: []string{"gradient_accumulation_steps=4"}},
		"train.batch: ":            {Rewards: []string{"json"}, Set: []string{"train.batch=4"}},
	} {
		if _, _, err := initGRPO(t, repeatRow(`{"prompt": "%d?"}`, 20), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
}

func TestGRPOTriesPythonRewards(t *testing.T) {
	testtier.Long(t)
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "r.py", "def good(answer, **kwargs): return answer\ndef bad(solution, **kwargs): return solution\n")
	for _, function := range []string{"good", "bad"} {
		_, steps, err := initGRPO(t, repeatRow(sumRow, 20), Options{Rewards: []string{"r.py:" + function}})
		must(t, err)
		if (strings.Contains(steps, "before training: ") && strings.Contains(steps, "solution")) != (function == "bad") {
			t.Errorf("%s:\n%s", function, steps)
		}
	}
}
