package initconfig

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

// randomText returns about mean tokens. Its length is log-normal with that spread.
func randomText(r *rand.Rand, mean int, spread float64) string {
	text := make([]byte, 1+int(float64(mean)*math.Exp(spread*min(r.NormFloat64(), 2.5))))
	for i := range text {
		text[i] = byte('a' + r.IntN(26))
	}
	return string(text)
}

// largestStep returns the most examples in a step of the run, and checks that it trains each once per epoch.
func largestStep(t *testing.T, cfg config.Config) (steps, most int) {
	src, tok, err := train.Settings{}.OpenTokenizer(cfg.Model)
	must(t, err)
	d, err := train.Work{Data: cfg.Data, Train: cfg.Train}.OpenData(t.Context(), src.Config, tok, nil)
	must(t, err)
	defer d.Close()
	sequences, _ := cfg.Train.StepLimits()
	sampler, err := pack.NewSampler(d.Train, sequences)
	must(t, err)
	steps, total := cfg.Train.StepsOver(d.Train), 0
	for step := range steps {
		n := 0
		for _, ref := range sampler.Step(step) {
			if ref.Epoch < cfg.Train.Epochs {
				n += d.Train.Examples(ref.Epoch, ref.Pack)
			}
		}
		total, most = total+n, max(most, n)
	}
	if want := cfg.Train.Epochs * d.Train.Documents(); total != want {
		t.Errorf("%d steps train %d examples, want %d", steps, total, want)
	}
	return steps, most
}

func TestStepCountIsSimilarOnAnyRanks(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "thinking.jinja", strings.Replace(chatML, `assistant\n'`, `assistant\n<think>'`, 1))
	r, datasets := rand.New(rand.NewPCG(testtier.Seed(t), 67)), 6
	if testtier.IsFull() {
		datasets = 30
	}
	for i := range datasets {
		rows, longRows := 150+r.IntN(851), r.IntN(2)*(1+r.IntN(3))
		mean, spread := []int{4, 15, 60, 250}[r.IntN(4)], []float64{0, 0.3, 0.8}[r.IntN(3)]
		kind := []string{"chats", "system prompt", "passages", "trees", "unshared", "text"}[i%6]
		system := ""
		passage := ""
		var set []string
		switch kind {
		case "system prompt":
			system = fmt.Sprintf(`{"role": "system", "content": %q}, `, randomText(r, 30+r.IntN(500), 0))
		case "trees":
			set = []string{"data.chat_template=thinking.jinja"}
		case "unshared":
			set = []string{"data.share_prefixes=false"}
		}
		var file strings.Builder
		for row, questions := 0, 2+r.IntN(9); row < rows+longRows; row++ {
			if kind == "passages" && row%questions == 0 {
				passage = randomText(r, 100, spread)
			}
			question := passage + randomText(r, mean, spread)
			question = question[:min(len(question), 1300)] // with a system prompt, a longer one may exceed the model's context
			if row >= rows {
				question = randomText(r, 400, 0)
			}
			if kind == "text" {
				fmt.Fprintf(&file, `{"text": %q}`+"\n", question)
				continue
			}
			turn := fmt.Sprintf(`{"role": "user", "content": %q}, {"role": "assistant", "content": %q}`, question, randomText(r, 5, spread))
			if kind == "trees" {
				turn += `, {"role": "user", "content": "Sure?"}, {"role": "assistant", "content": "Yes."}`
			}
			fmt.Fprintf(&file, `{"messages": [%s%s]}`+"\n", system, turn)
		}
		writeFile(t, "rows.jsonl", file.String())
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: set}, func(string, ...any) {})
		must(t, err)
		written.Close()
		name, onOne := fmt.Sprintf("%s, %d rows of %d tokens ± %g and %d long ones", kind, rows, mean, spread, longRows), 0
		var unchanged config.Config
		config.Bind(&unchanged).Load("run.yaml", written.YAML())
		for _, ranks := range []int{1, 4, 8} {
			cfg, choice := resolve(t, unchanged, ranks)
			steps, most := largestStep(t, cfg)
			if ranks == 1 {
				onOne = steps
			}
			ratio, perStep := float64(steps)/float64(onOne), float64(cfg.Train.ExamplesPerStep)
			if ratio < 0.6 || ratio > 1/0.6 || steps != choice.Steps ||
				most > cfg.Train.MaxExamplesPerStep || choice.Examples < 0.6*perStep || choice.Note != "" {
				t.Errorf("%s: %d steps on 1 rank, and %d of up to %d examples on %d, for %g per step: %+v", name, onOne, steps, most, ranks, perStep, choice)
			}
		}
	}
}

func TestLongPairLeavesSmallSetItsSteps(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	short := repeatRow(`{"prompt": "%d?", "chosen": "%[1]d.", "rejected": "No."}`, 300)
	writeFile(t, "uneven.jsonl", short+repeatRow(`{"prompt": "%d`+strings.Repeat("?", 400)+`", "chosen": "Yes.", "rejected": "No."}`, 2))
	cfg, printed, err := initialize(t, "model", "uneven.jsonl")
	must(t, err)
	steps, most := largestStep(t, cfg)
	if steps < minExampleSteps || most != 8 || cfg.Train.Epochs != 1 ||
		!strings.Contains(printed, fmt.Sprintf(" %d steps ", steps)) || cfg.Train.EvalEvery != steps/5 {
		t.Errorf("%d steps of up to %d pairs, with %+v:\n%s", steps, most, cfg.Train, printed)
	}
	writeFile(t, "many.jsonl", repeatRow(`{"prompt": "Ship %d?", "chosen": "Pier %[1]d.", "rejected": "No."}`, 2000))
	if cfg, _, err = initialize(t, "model", "many.jsonl"); err != nil || cfg.Train.MaxExamplesPerStep != 0 {
		t.Errorf("pairs of equal length get a bound of %d, %v", cfg.Train.MaxExamplesPerStep, err)
	}
}

func TestExactBatchClaimsNoSharedTokens(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "pairs.jsonl", repeatRow(`{"prompt": "Ship %d?", "chosen": "Pier %[1]d.", "rejected": "No."}`, 40))
	for examples, saves := range map[string]bool{"8": false, "16": true} {
		o := Options{Model: "model", Data: []string{"pairs.jsonl"}, Set: []string{"train.batch=8", "train.max_examples_per_step=" + examples}}
		c, err := New(t.Context(), o, t.Logf)
		must(t, err)
		if reason := c.draft.reasons["data.share_prefixes"]; strings.Contains(reason, "saves") != saves {
			t.Errorf("%s pairs in 8 sequences: %s", examples, reason)
		}
		c.Close()
	}
}

func TestExampleMeansAreSizedWithoutSharedPrefixes(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "rows.jsonl", repeatRow(withSystem(strings.Repeat("pier ", 40)), 100))
	written, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: []string{"train.loss_mean=examples"}}, t.Logf)
	must(t, err)
	defer written.Close()
	var file config.Config
	config.Bind(&file).Load("run.yaml", written.YAML())
	if file.Data.SharePrefixes {
		t.Error("init turns on data.share_prefixes, which the run does not use")
	}
	for _, ranks := range []int{1, 8} {
		if _, choice := resolve(t, file, ranks); !strings.Contains(string(written.YAML()), choice.String()) {
			t.Errorf("want %v for %d ranks in:\n%s", choice, ranks, written.YAML())
		}
	}
}

func TestInitExplainsFewerSteps(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "rows.jsonl", repeatRow(chatRow, 200)+fmt.Sprintf(strings.Replace(chatRow, "Ship", strings.Repeat("Ship ", 80), 1), 0))
	for set, want := range map[string]string{
		"train.seed=0":                  "",
		"train.max_examples_per_step=0": "For more steps, set train.max_examples_per_step to 8,",
		"train.max_examples_per_step=4": "train.max_examples_per_step (4) keeps the steps smaller",
		"scaling.num_workers=32":        "each of its 32 sequences needs an example",
	} {
		_, printed, err := initialize(t, "model", "rows.jsonl", set)
		if err != nil || !strings.Contains(printed, want) || want == "" && strings.Contains(printed, "fewer updates") {
			t.Errorf("%s: want %q, got %v and:\n%s", set, want, err, printed)
		}
	}
	writeFile(t, "book.txt", repeatRow("Ship %d docks.", 50))
	_, err := New(t.Context(), Options{Model: "model", Data: []string{"book.txt"}, Set: []string{"train.max_examples_per_step=8"}}, t.Logf)
	if err == nil || !strings.Contains(err.Error(), "train.max_examples_per_step: the data is plain text") {
		t.Errorf("plain text gives %v", err)
	}
}

func TestNoEarlyStoppingOnFewHeldOutExamples(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "chats.jsonl", repeatRow(chatRow, 600))
	cfg, _, err := initialize(t, "model", "chats.jsonl")
	must(t, err)
	manyHeldOut, unbounded := cfg, cfg
	manyHeldOut.Data.Holdout, unbounded.Train.MaxExamplesPerStep = 0.25, 0
	for i, cfg := range []config.Config{cfg, manyHeldOut, unbounded} {
		if got, choice := resolve(t, cfg, 1); (got.Train.Patience > 0) != (i == 1) {
			t.Errorf("holdout %v, bound %d: %v", cfg.Data.Holdout, cfg.Train.MaxExamplesPerStep, choice)
		}
	}
}

func TestStepSizeNoteIsOnlyForGivenSize(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	var rows strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&rows, `{"prompt": "Question %d?", "completion": "%d"}`+"\n", i, i%7)
	}
	writeFile(t, "rows.jsonl", rows.String())
	for size, set := range map[int][]string{9: nil, 17: {"train.examples_per_step=17"}} {
		c, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: set}, func(string, ...any) {})
		must(t, err)
		c.Close()
		var written config.Config
		config.Bind(&written).Load("run.yaml", c.YAML())
		_, onEight := resolve(t, written, 8)
		for command, notes := range map[string]string{"init": fmt.Sprint(c.draft.Notes), "train": onEight.Note} {
			if written.Train.ExamplesPerStep != size || strings.Contains(notes, "does not divide") != (set != nil) {
				t.Errorf("with --set %v, steps have %d examples, and %s notes %q", set, written.Train.ExamplesPerStep, command, notes)
			}
		}
	}
}
