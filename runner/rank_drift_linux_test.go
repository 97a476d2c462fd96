package runner

import (
	"bytes"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

// driftConfigs trains a base that gives this reply to any prompt. Its configs then teach it the reply "a".
// replace has pairs of texts that change testModel.
func driftConfigs(t *testing.T, reply string, replace ...string) (base string, _ func(settings ...string) config.Config) {
	cfg := chatConfig(t)
	replace = append(replace, `"num_hidden_layers": 1`, `"num_hidden_layers": 2`)
	writeFile(t, "model/config.json", strings.NewReplacer(replace...).Replace(testModel))
	writeFile(t, "general.jsonl", chatRows(reply, generalprompts.Replay()...))
	writeFile(t, "probes.jsonl", chatRows(reply, generalprompts.Probes()...))
	cfg.Data.Path, cfg.Data.SequenceLength = []string{"general.jsonl"}, 112
	cfg.Train.Steps, cfg.Train.LR = 100, 0.01
	cfg.Run.Checkpoint.Every = "off"
	base = filepath.Join(mustTrain(t, cfg).Dir, "model")
	return base, func(settings ...string) config.Config {
		return testConfig(t, "", append([]string{
			"model=" + base, "data.tokenizer=model", "data.path=chats.jsonl", "data.holdout=0", "data.sequence_length=112",
			"train.batch=2", "train.steps=30", "train.lr=0.005", "train.drift=true",
		}, settings...)...)
	}
}

func wantDrift(t *testing.T, name any, got, want *record.Drift) {
	t.Helper()
	if got == nil {
		t.Fatalf("%v: no drift", name)
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0, 2e-3), cmpopts.IgnoreFields(record.Drift{}, "Warning", "MostChanged")); diff != "" {
		t.Errorf("%v: the drift differs (-want +got):\n%s", name, diff)
	}
}

func TestDriftIsTheRiseInLossOnTheBaseReplies(t *testing.T) {
	testtier.Medium(t)
	base, configure := driftConfigs(t, "xyz")
	const short = "data.sequence_length=16" // the probes need longer KV caches
	r := mustTrain(t, configure(short, "train.sample.held_out=1"))
	if weightsOf(t, r) != weightsOf(t, mustTrain(t, configure(short, "train.drift=false"))) {
		t.Error("measuring the drift changed the weights")
	}
	loss := func(model string) float64 {
		in := inference.Model{Name: model, Precision: "f32", Device: testdevice.NewReference()}
		var e train.Evaluation
		pass, err := in.PrepareLoss(t.Context(), configure("data.path=probes.jsonl").Data, nil, &e, new(int64))
		must(t, err)
		must(t, pass.Execute(t.Context()))
		return e.Loss
	}
	d, want := storedRecord(t, r).Drift, loss(filepath.Join(r.Dir, "model"))-loss(base)
	if d.Prompts != 30 || d.Tokens != 120 || math.Abs(d.PerToken.Mean-want) > 1e-4 || !strings.Contains(d.Warning, "data.replay: 0.1") ||
		d.MostChanged.Base.Text != "xyz" {
		t.Errorf("got %+v, want a drift of %g", d, want)
	}
	reply := chatReply(t, filepath.Join(r.Dir, "model"), d.MostChanged.Prompt, 32)
	if d.MostChanged.Tuned.Text != reply.Text {
		t.Errorf("the run quotes %q, but the model replies %q", d.MostChanged.Tuned.Text, reply.Text)
	}
	if d := mustTrain(t, configure("train.lr=0", "train.steps=1")).Record.Drift; d.PerToken != (record.LossRise{}) || d.Warning != "" {
		t.Errorf("unchanged weights have %+v", d)
	}
}

func TestReplayKeepsThinking(t *testing.T) {
	testtier.Medium(t)
	_, configure := driftConfigs(t, "<think>xyzw")
	for replay, want := range map[string]bool{"0": false, "0.1": true} {
		d := mustTrain(t, configure("data.replay="+replay)).Record.Drift
		if d.ThinkingBefore != 30 || (d.ThinkingAfter >= 27) != want || strings.Contains(d.Warning, "think") == want {
			t.Errorf("with a replay of %s: got %+v", replay, d)
		}
	}
}

func TestResumeKeepsReplayAndDrift(t *testing.T) {
	testtier.Medium(t)
	_, configure := driftConfigs(t, "xyz")
	for _, rank := range []int{0, 4} {
		settings := []string{"data.replay=0.1", fmt.Sprint("train.lora.rank=", rank)}
		want, cfg := mustTrain(t, configure(settings...)), configure(settings...)
		if data := want.Record.Data; data.Documents != record.Known[int64](16) || data.ReplayExamples != 36 {
			t.Errorf("got %+v", data)
		}
		interruptAt(t, cfg, 4)
		cfg.Train.Drift = false // its checkpoint must pass the replies on
		interruptAt(t, cfg, 8)
		cfg.Train.Drift = true
		got := mustTrain(t, cfg)
		if metricsOf(t, got) != metricsOf(t, want) || *got.Record.Drift != *want.Record.Drift {
			t.Errorf("LoRA rank %d: the resumed run differs: got %+v, want %+v", rank, got.Record.Drift, want.Record.Drift)
		}
	}
	cfg := configure("run.checkpoint.allow_changes=data.replay")
	interruptAt(t, cfg, 4)
	cfg.Data.Replay = 0.1
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "data.replay: .* already trained; start a new run")

	cfg = configure("run.checkpoint.allow_changes=data.replay", "data.replay=0.1")
	interruptAt(t, cfg, 4)
	cfg.Data.Replay = 0
	if n := mustTrain(t, cfg).Record.Data.ReplayExamples; n != 0 {
		t.Errorf("a resume without replay has %d of its examples", n)
	}
}

func TestReplayAndDriftUnderEveryStrategy(t *testing.T) {
	testtier.Long(t)
	_, configure := driftConfigs(t, "xyz")
	writeFile(t, "own.txt", "Wie spät ist es?\n")
	common := []string{"data.replay=0.1", "data.replay_prompts=own.txt", "data.share_prefixes=true", "train.steps=12", "train.batch=4"}
	want := mustTrain(t, configure(common...)).Record.Drift
	for _, strategy := range []string{"no_shard", "full_shard", "pipeline", "auto"} {
		got := mustTrain(t, configure(append(common, "scaling.num_workers=2", "scaling.sharding.strategy="+strategy)...))
		wantDrift(t, strategy, got.Record.Drift, want)
	}
	c := newTestCluster(t)
	c.cfg = configure(append(common, "scaling.num_workers=4", "scaling.nodes=2", "scaling.sharding.strategy=hybrid_shard")...)
	for _, dir := range c.dirs {
		for _, name := range []string{"chats.jsonl", "own.txt"} {
			writeFile(t, filepath.Join(dir, name), readFile(t, name))
		}
	}
	got, err := c.train(t)
	must(t, err)
	wantDrift(t, "two nodes", got.Record.Drift, want)
}

func TestDriftOfEveryObjective(t *testing.T) {
	testtier.Medium(t)
	_, configure := driftConfigs(t, "xyz")
	writeFile(t, "pairs.jsonl", `{"question": "q", "chosen": "a", "rejected": "xyz"}`)
	d := mustTrain(t, configure("train.objective=dpo", "data.path=pairs.jsonl")).Record.Drift
	if d.Tokens != 120 || !strings.Contains(d.Warning, "train.dpo.beta") {
		t.Errorf("DPO: got %+v", d)
	}
	cfg := configure("train.steps=2", "train.batch=8")
	cfg.Train.Objective, cfg.Train.GRPO.Rewards = "grpo", []string{"pattern:z"}
	cfg.Train.GRPO.MaxCompletionLength, cfg.Train.GRPO.Temperature = 4, 2
	d = mustTrain(t, cfg).Record.Drift
	if d.Tokens != 120 || d.PerToken.Mean == 0 {
		t.Errorf("GRPO: got %+v", d)
	}
}

func TestRandomWeightsReplayWithWarningAndSkipDrift(t *testing.T) {
	testtier.Medium(t)
	_, configure := sampleConfigs(t)
	cfg := configure("train.weights=fresh", "data.replay=0.1", "train.drift=true", "data.sequence_length=112")
	var out bytes.Buffer
	want, err := Train(t.Context(), cfg, Options{Stdout: &out, Stderr: &out})
	must(t, err)
	if strings.Count(out.String(), "the initial weights are random") != 2 || want.Record.Data.ReplayExamples != 36 {
		t.Errorf("want replay, a warning and a note in:\n%s", &out)
	}
	cfg = configure("train.weights=fresh", "data.replay=0.1", "train.drift=true", "data.sequence_length=112")
	interruptAt(t, cfg, 4)
	got := mustTrain(t, cfg)
	if page := readFile(t, got.Dir, "report.html"); !strings.Contains(page, "may teach poor replies") || !strings.Contains(page, "</b> not measured: ") {
		t.Error("the report lacks replay's warning or the skipped drift")
	}
	if got.Record.Drift != nil || weightsOf(t, got) != weightsOf(t, want) {
		t.Errorf("the resumed run differs, with the drift %+v", got.Record.Drift)
	}
}

func TestResumeWithMoreRowsRepeatsReplay(t *testing.T) {
	testtier.Medium(t)
	_, configure := sampleConfigs(t)
	cfg := configure("data.replay=0.7", "data.sequence_length=112", "train.steps=4", "run.checkpoint.allow_changes=data.path")
	interruptAt(t, cfg, 2)
	writeFile(t, "chats.jsonl", readFile(t, "chats.jsonl")+chatRows("a", "r1", "r2"))
	if d := mustTrain(t, cfg).Record.Data; d.ReplayExamples != 42 || d.ReplayPrompts != 37 {
		t.Errorf("got %d examples of %d prompts, want 42 of 37", d.ReplayExamples, d.ReplayPrompts)
	}
}

// v0.8.0 wrote the committed checkpoints from the configs beside them, and went on to these results. In "saved", a
// continued adapter answered the prompts, which include those of the data. A new run would differ in both cases.
func TestReplayCheckpointsOfV080Resume(t *testing.T) {
	testtier.Medium(t)
	t.Chdir(filepath.Join("testdata", "replay-v0.8.0"))
	for name, want := range map[string]struct {
		loss, drift float64
		examples    int
		output      string
	}{
		"saved":   {0.388311, -0.011478, 36, "over the replies of ./adapter to 30"},
		"skipped": {5.489398, 0, 0, "the checkpoint was trained without it"},
	} {
		var cfg config.Config
		config.Bind(&cfg).LoadFile(name + ".yaml")
		cfg.Run.StoragePath, cfg.Data.CacheDir = t.TempDir(), t.TempDir()
		cfg.Run.Checkpoint.ResumeFrom = filepath.Join(name, "checkpoint_000002")
		var out bytes.Buffer
		r, err := Train(t.Context(), cfg, Options{Stdout: &out, Stderr: &out})
		must(t, err)
		loss, _ := r.Record.Figures.Loss.Get()
		drift := 0.0
		if d := r.Record.Drift; d != nil {
			drift = d.PerToken.Mean
		}
		if math.Abs(loss-want.loss) > 1e-4 || math.Abs(drift-want.drift) > 1e-4 || r.Record.Data.ReplayExamples != want.examples ||
			!strings.Contains(out.String(), want.output) {
			t.Errorf("%s: got the loss %g and the drift %g, want %+v in:\n%s", name, loss, drift, want, &out)
		}
	}
}
