package runner

import (
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// exampleRuns returns a function that trains on 36 chats in steps of 6, and returns what the run prints.
func exampleRuns(t *testing.T) func(settings ...string) (Result, string, error) {
	dir := newInputs(t)
	t.Chdir(dir)
	common := append(addChatInputs(t, dir), "model=./model", "data.cache_dir=cache", "data.holdout=0", "data.sequence_length=16", "data.share_prefixes=true",
		"data.max_sequence_length=128", "train.epochs=1", "train.max_examples_per_step=0",
		"train.weights=fresh", "train.examples_per_step=6", "scaling.device=cpu", "scaling.threads=1", "run.checkpoint.num_to_keep=0")
	var questions []string
	for i := range 36 {
		questions = append(questions, fmt.Sprintf("%c%02d", 'a'+i%26, i))
	}
	writeFile(t, "chats.jsonl", chatRows("a", questions...))
	return func(settings ...string) (Result, string, error) {
		var cfg config.Config
		b := config.Bind(&cfg)
		for _, assignment := range slices.Concat(common, settings) {
			b.Set(assignment)
		}
		must(t, b.Check())
		var out strings.Builder
		r, err := Train(t.Context(), cfg, Options{Binding: b, Stdout: &out})
		return r, out.String(), err
	}
}

func finalLoss(t *testing.T, r Result) float64 {
	saved, err := checkpoint.List(t.Context(), r.Dir)
	must(t, err)
	m, err := checkpoint.Load(t.Context(), slices.Max(saved))
	must(t, err)
	if m.Examples != 36 || m.Metrics["loss"] == 0 {
		t.Fatalf("the run has trained %d examples, with the metrics %v", m.Examples, m.Metrics)
	}
	return m.Metrics["loss"]
}

func TestResumeKeepsDerivedSettings(t *testing.T) {
	testtier.Medium(t)
	run := exampleRuns(t)
	for _, c := range []struct{ first, second []string }{
		{nil, nil},
		{nil, []string{"scaling.num_workers=3", "scaling.sharding.strategy=auto"}},
		{[]string{"scaling.num_workers=3"}, []string{"scaling.num_workers=2"}},
		{[]string{"scaling.num_workers=3"}, []string{"train.micro_batch=2"}},
	} {
		first, out, err := run(c.first...)
		must(t, err)
		derived := stepsize.Values(storedRecord(t, first).Derived)
		wantMatch(t, out, "examples_per_step chose "+derived.String())
		resumed, out, err := run(append(c.second, "run.checkpoint.resume_from="+filepath.Join(first.Dir, "checkpoint_000002"))...)
		must(t, err)
		wantMatch(t, out, "keeps the checkpoint's "+derived.String())
		if c.second == nil && weightsOf(t, resumed) != weightsOf(t, first) {
			t.Error("a resume on the same ranks gives other weights")
		}
		want, got := finalLoss(t, first), finalLoss(t, resumed)
		if math.Abs(got-want) > 1e-5*want {
			t.Errorf("%+v: padding has changed the last loss from %v to %v", c, want, got)
		}
	}
}

func TestWrittenValuesWinOverDerivedOnes(t *testing.T) {
	testtier.Medium(t)
	run := exampleRuns(t)
	r, _, err := run("train.lr=3e-4", "train.warmup=0", "scaling.num_workers=2") // both are the defaults
	must(t, err)
	var saved config.Config
	b := config.Bind(&saved)
	b.LoadFile(record.At(r.Dir).ConfigFile())
	must(t, b.Check())
	want := stepsize.Values{"train.lr": "0.0003", "train.warmup": "0"}
	derived := maps.Clone(r.Record.Derived)
	maps.DeleteFunc(derived, func(key, _ string) bool { return !stepsize.Derives(key) })
	maps.Copy(want, derived)
	got := stepsize.ValuesOf(saved)
	if len(derived) != 4 || !maps.Equal(got, want) || saved.Train.Batch != 2 || stepsize.Omitted(saved, b.Sources()) != nil {
		t.Errorf("config.yaml has %v, and run.json %v", got, r.Record.Derived)
	}
	_, out, err := run("train.batch=8")
	must(t, err)
	wantMatch(t, out, `(?s)train.batch is set.* of 8 × 16 tokens`)
}

func TestLargeMicroBatchWarnings(t *testing.T) {
	testtier.Medium(t)
	run := exampleRuns(t)
	base, out, err := run("train.batch=6", "train.micro_batch=4")
	must(t, err)
	wantMatch(t, out, `warning: train.micro_batch \(4\) does not divide a rank's 6 sequences`)
	_, out, err = run("model="+filepath.Join(base.Dir, "model"), "data.tokenizer=model", "train.weights=auto", "train.micro_batch=12")
	must(t, err)
	wantMatch(t, out, "too few to learn:\n  - lower train.micro_batch")
	if strings.Contains(out, "padded") {
		t.Errorf("a derived batch needs no padding:\n%s", out)
	}
}

func TestResumeWithOtherStepSize(t *testing.T) {
	testtier.Medium(t)
	run := exampleRuns(t)
	first, _, err := run()
	must(t, err)
	resume := "run.checkpoint.resume_from=" + filepath.Join(first.Dir, "checkpoint_000002")
	for _, change := range []string{"train.examples_per_step=3", "train.max_examples_per_step=3", "train.lr=3e-4", "data.sequence_length=100"} {
		key, _, _ := strings.Cut(change, "=")
		_, _, err := run(resume, change)
		wantError(t, err, exit.Usage, "^"+key+": .* differs from")
		r, _, err := run(resume, change, "run.checkpoint.allow_changes="+key)
		must(t, err)
		if resized := r.Record.Derived[stepsize.LengthKey] != first.Record.Derived[stepsize.LengthKey]; resized == (key == "train.lr") {
			t.Errorf("%s gives %v after %v", change, r.Record.Derived, first.Record.Derived)
		}
	}
}

func TestExamplesPerStepRejectsBadSettings(t *testing.T) {
	run := exampleRuns(t)
	for settings, want := range map[string]string{
		"data.path=src": "^train.examples_per_step: the data has no chats",
		"data.path=src train.examples_per_step=0 train.max_examples_per_step=4": "^train.max_examples_per_step: the data is plain text",
		"data.path=missing.jsonl":                   "^data.path: ",
		"train.min_lr=0.5":                          "^train.min_lr: 0.5 is above",
		"train.export_best=true train.eval_every=0": "^train.export_best: has no effect",
	} {
		_, _, err := run(strings.Fields(settings)...)
		wantError(t, err, exit.Usage, want)
	}
}

func TestMaxExamplesPerStepBoundsStepsAndResumes(t *testing.T) {
	testtier.Medium(t)
	run := exampleRuns(t)
	for _, c := range []struct {
		first, second []string
		steps         int64
		printed       string
	}{
		{[]string{"scaling.num_workers=3"}, []string{"scaling.num_workers=3"}, 6, "chose batch=3 sequence_length=128 "},
		{[]string{"scaling.num_workers=2"}, []string{"scaling.num_workers=1"}, 6, "chose batch=2 sequence_length=128 "},
		{[]string{"train.batch=8"}, []string{"train.batch=8", "scaling.num_workers=2"}, 6, "warning: .* only 6 of the batch's 8 sequences"},
		{[]string{"train.batch=5", "train.examples_per_step=0", "data.share_prefixes=false"}, nil, 8, " of 5 × 128 tokens"}, // the last step has one
	} {
		bounded := []string{"train.max_examples_per_step=6", "data.sequence_length=128"}
		first, out, err := run(slices.Concat(bounded, c.first)...)
		must(t, err)
		wantMatch(t, out, c.printed)
		figures := first.Record.Figures
		if tokens, _ := figures.Tokens.Get(); figures.Steps != record.Known(c.steps) || tokens > 36*32 {
			t.Errorf("%v: got %v steps and %d tokens, want %d steps and no padding counted", c.first, figures.Steps, tokens, c.steps)
		}
		sameRanks := c.second == nil || slices.Equal(c.first, c.second)
		resumed, _, err := run(slices.Concat(bounded, c.first, c.second, []string{
			"run.checkpoint.resume_from=" + filepath.Join(first.Dir, "checkpoint_000002"),
		})...)
		must(t, err)
		if sameRanks && weightsOf(t, resumed) != weightsOf(t, first) {
			t.Errorf("%v: a resume on the same ranks gives other weights", c.first)
		}
		if want, got := finalLoss(t, first), finalLoss(t, resumed); math.Abs(got-want) > 1e-5*want {
			t.Errorf("%+v: the resume has changed the last loss from %v to %v", c, want, got)
		}
	}
}

func TestRunExplainsOversizedSteps(t *testing.T) {
	_, out, err := exampleRuns(t)("data.sequence_length=128", "train.examples_per_step=2")
	must(t, err)
	wantMatch(t, out, `note: on 1 rank, a step has about \d+ examples instead of 2.* set train.max_examples_per_step to 2`)
}
