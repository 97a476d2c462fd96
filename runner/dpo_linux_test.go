package runner

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// dpoSettings writes preference pairs and a model to a new directory, and returns the settings that use them.
func dpoSettings(t *testing.T) []string {
	dir := newInputs(t)
	addChatInputs(t, dir)
	var rows string
	for i := range 40 {
		rows += fmt.Sprintf(`{"question": "q%d", "chosen": "a", "rejected": "b%d"}`+"\n", i, i%12)
	}
	writeFile(t, filepath.Join(dir, "pairs.jsonl"), rows)
	return []string{
		"model=" + filepath.Join(dir, "model"), "data.tokenizer=model", "data.path=" + filepath.Join(dir, "pairs.jsonl"), "data.chat_template=" + filepath.Join(dir, "chat.jinja"),
		"data.sequence_length=32", "train.objective=dpo", "train.dpo.sft_weight=0.1", "train.lr=0.01", "train.steps=6", "train.eval_every=2",
	}
}

func TestDPOResumesBitIdentically(t *testing.T) {
	testtier.Long(t)
	inputs, base := newInputs(t), dpoSettings(t)
	for _, more := range [][]string{
		{"run.checkpoint.checkpoint_score_attribute=eval_loss", "train.eval_packs=1"},
		{"train.precision=bf16", "train.optimizer.stochastic_rounding=true"},
		{"train.lora.rank=2", "train.lora.base=nf4", "data.share_prefixes=true"},
		{"train.dpo.loss_type=ipo"},
		{"train.dpo.loss_type=simpo", "train.dpo.beta=2"},
		{"train.dpo.loss_type=orpo"},
	} {
		settings := slices.Concat(base, more)
		want, cfg := mustTrain(t, testConfig(t, inputs, settings...)), testConfig(t, inputs, settings...)
		interruptAt(t, cfg, 1)
		interruptAt(t, cfg, 3) // this checkpoint's reference was loaded, not computed
		got := mustTrain(t, cfg)
		if weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) ||
			!strings.Contains(metricsOf(t, got), ",eval_rewards/accuracies,") {
			t.Errorf("%v: the resumed run differs:\n%s\nwant\n%s", more, metricsOf(t, got), metricsOf(t, want))
		}
		f := got.Record.Figures
		if f.HeldOutRewardAccuracy != record.Known(1.0) || f.HeldOutRewardMargin != want.Record.Figures.HeldOutRewardMargin {
			t.Errorf("%v: recorded %+v", more, f)
		}
	}
}

// cancelWriter calls cancel when a write contains text.
type cancelWriter struct {
	bytes.Buffer
	text   string
	cancel func()
}

func (w *cancelWriter) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(w.text)) {
		w.cancel()
	}
	return w.Buffer.Write(p)
}

func TestDPOInterruptedInReferencePassResumesAndServesRewards(t *testing.T) {
	testtier.Medium(t)
	inputs, settings := newInputs(t), dpoSettings(t)
	want, cfg := mustTrain(t, testConfig(t, inputs, settings...)), testConfig(t, inputs, settings...)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &cancelWriter{text: "reference: computing", cancel: cancel}
	stopped, err := Train(ctx, cfg, Options{Stdout: out})
	wantError(t, err, exit.Interrupted, "canceled")
	if _, timed := stopped.Record.Figures.ReferenceSeconds.Get(); timed || !strings.Contains(out.String(), "stopped before the first step") {
		t.Errorf("recorded %+v, and printed:\n%s", stopped.Record.Figures, out)
	}
	seconds := interruptAt(t, cfg, 1).Record.Figures.ReferenceSeconds
	knownValue(t, seconds)
	got, page := trainAndScrape(t, cfg)
	if weightsOf(t, got) != weightsOf(t, want) || got.Record.Figures.ReferenceSeconds != seconds {
		t.Errorf("the weights differ, or the reference pass of %v s is recorded as %v", seconds, got.Record.Figures.ReferenceSeconds)
	}
	for _, want := range []string{`rewards_margins{`, `logps_chosen{run="test"} -`, `eval_rewards_accuracies{run="test"} 1`} {
		if !bytes.Contains(page, []byte("\ngofsdp_"+want)) {
			t.Errorf("no %s in:\n%s", want, page)
		}
	}
}

func TestDPOResumeRejectsOtherPairs(t *testing.T) {
	testtier.Medium(t)
	inputs, base := newInputs(t), dpoSettings(t)
	from := "run.checkpoint.resume_from=" + mustTrain(t, testConfig(t, inputs, base...)).Dir
	resume := func(settings ...string) error {
		_, err := Train(t.Context(), testConfig(t, inputs, slices.Concat(base, []string{from}, settings)...), Options{})
		return err
	}
	wantError(t, resume("train.dpo.beta=0.2"), exit.Usage, `^train.dpo.beta: "0.2" differs`)
	must(t, resume("train.dpo.beta=0.2", "train.dpo.sft_weight=0", "train.steps=7", "run.checkpoint.allow_changes=train.dpo.beta,train.dpo.sft_weight,train.steps"))
	chats := "data.path=" + filepath.Join(filepath.Dir(testConfig(t, inputs, base...).Data.Path[0]), "chats.jsonl")
	err := resume("train.objective=sft", "train.dpo.sft_weight=0", chats, "run.checkpoint.allow_changes=train.objective,train.dpo.sft_weight,data.path")
	wantError(t, err, exit.Usage, "^train.objective: a run cannot change to or from dpo")
	wantError(t, resume("data.holdout=0.5", "run.checkpoint.allow_changes=data.holdout"), exit.Usage, "^data.path: the pairs or their packing have changed")
	path := testConfig(t, inputs, base...).Data.Path[0]
	must(t, os.WriteFile(path, []byte(strings.Replace(readFile(t, path), `"b1"`, `"c1"`, 1)), 0o666))
	wantError(t, resume(), exit.Usage, "^data.path: .* list data.path in run.checkpoint.allow_changes")
	wantError(t, resume("run.checkpoint.allow_changes=data.path,model"), exit.Usage, "^model: the pairs have changed")
}

func TestORPOResumesWithoutReference(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	base := append(dpoSettings(t), "train.dpo.loss_type=orpo")
	first, out, err := trainWithOutput(t, testConfig(t, inputs, base...))
	must(t, err)
	if strings.Contains(out, "reference:") || !strings.Contains(out, "step 0  held-out") || first.Record.Instabilities != nil {
		t.Errorf("printed:\n%s", out)
	}
	resume := func(key, value string) error {
		more := []string{"run.checkpoint.resume_from=" + first.Dir, "train.steps=7", key + "=" + value, "run.checkpoint.allow_changes=train.steps," + key}
		_, err := Train(t.Context(), testConfig(t, inputs, slices.Concat(base, more)...), Options{})
		return err
	}
	must(t, resume("data.holdout", "0.5"))
	must(t, resume("train.dpo.loss_type", "simpo"))
	wantError(t, resume("train.dpo.loss_type", "ipo"), exit.Usage, "^train.dpo.loss_type: .* only one of them has a reference")
}

// No pair is too long, so data.long_rows changes the fingerprint, but not the batches.
func TestDPOResumeOnNewPairsRecomputesTheReference(t *testing.T) {
	testtier.Long(t)
	inputs, base := newInputs(t), dpoSettings(t)
	base = append(base, "model="+filepath.Join(mustTrain(t, testConfig(t, inputs, base...)).Dir, "model"))
	for _, more := range [][]string{
		{"scaling.num_workers=2"},
		{"train.precision=bf16", "train.optimizer.stochastic_rounding=true"},
		{"train.lora.rank=2", "train.lora.base=nf4"},
	} {
		settings := slices.Concat(base, more, []string{"run.checkpoint.every=3"})
		want := mustTrain(t, testConfig(t, inputs, settings...))
		cfg := testConfig(t, inputs, append(settings, "data.long_rows=drop", "run.checkpoint.allow_changes=data.long_rows,data.path",
			"run.checkpoint.resume_from="+filepath.Join(want.Dir, "checkpoint_000003"))...)
		var out bytes.Buffer
		got, err := Train(t.Context(), cfg, Options{Stdout: &out})
		must(t, err)
		if weightsOf(t, got) != weightsOf(t, want) || !strings.Contains(out.String(), "resuming from step 3 ") ||
			!strings.Contains(out.String(), "reference: computing") {
			t.Errorf("%v: the resumed run differs, or has not computed the reference:\n%s", more, &out)
		}
	}
}

// Without shared storage, the reference travels through the launcher in both directions.
// The model is a Qwen3.5 with experts, so the pairs also share their prompts' recurrent states.
func TestHybridDPOClusterRecoversFromKill(t *testing.T) {
	testtier.Full(t) // the gate has TestClusterRecoversWithoutSharedStorage
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	addChatInputs(t, dir)
	writeFile(t, filepath.Join(dir, "model", "config.json"), strings.NewReplacer(`"qwen2"`, `"qwen3_5_moe_text"`, `"num_hidden_layers": 1`,
		`"num_hidden_layers": 2, "full_attention_interval": 2, "linear_num_key_heads": 1, "linear_num_value_heads": 2, `+
			`"num_experts": 6, "num_experts_per_tok": 2, "moe_intermediate_size": 8, "shared_expert_intermediate_size": 8, `+
			`"linear_key_head_dim": 8, "linear_value_head_dim": 8`).Replace(testModel))
	settings := append(dpoSettings(t), "model="+filepath.Join(dir, "model"), "train.steps=200", "train.lr=1e-4", "train.eval_every=50", "run.checkpoint.every=10", "run.failure.max_failures=1", "scaling.num_workers=2", "scaling.nodes=2")
	want, c := mustTrain(t, testConfig(t, newInputs(t), settings...)), newTestCluster(t, settings...)
	var kill sync.Once
	got, err := Train(t.Context(), c.cfg, Options{Placer: c, Reporter: onStep(func(int) error {
		dir := record.At(filepath.Join(c.cfg.Run.StoragePath, "test"))
		if saved, _ := checkpoint.List(t.Context(), dir.Path()); len(saved) == 0 {
			return nil
		}
		rec, err := dir.ReadRun()
		if err != nil {
			return err
		}
		if pid, ok := rec.Attempts[0].Nodes[1].PID.Get(); ok {
			kill.Do(func() { syscall.Kill(pid, syscall.SIGKILL) })
		}
		return nil
	})})
	must(t, err)
	a := got.Record.Attempts
	t.Logf("attempt %d started after step %d", len(a), a[len(a)-1].ResumedStep) // the result must not depend on when the kill lands
	if weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) {
		t.Errorf("the recovered run differs; attempts: %+v", a)
	}
}

// One rank joins the partly empty sequences of a step, and four ranks have one each.
func TestDPOWithMaxExamplesPerStepMatchesOnAnyRanks(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	base := append(dpoSettings(t), "data.sequence_length=128", "data.share_prefixes=true", "train.batch=4", "train.max_examples_per_step=8", "train.steps=3")
	var want float64
	for _, ranks := range []int{4, 1, 3} {
		f := mustTrain(t, testConfig(t, inputs, append(base, fmt.Sprint("scaling.num_workers=", ranks))...)).Record.Figures
		loss, _ := f.Loss.Get()
		if ranks == 4 {
			want = loss
		}
		if pairs, _ := f.Examples.Get(); pairs > 24 || pairs < 22 || loss == 0 || math.Abs(loss-want) > 1e-4*want {
			t.Errorf("%d ranks train %d pairs to a loss of %v, want up to 24 and %v", ranks, pairs, loss, want)
		}
	}
}
