package derive

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

const testYAML = `data: {path: [random]}
train: {examples_per_step: 6, warmup: 0, precision: auto, export_best: true, task: {batch: 3}}
scaling: {num_workers: 4, sharding: {strategy: auto, reduce_dtype: auto, prefetch: 1}}`

// chosen is what the data gives in these tests, and saved is a checkpoint's settings.
var (
	chosen = stepsize.Values{"train.batch": "4", "data.sequence_length": "640", "train.lr": "2e-05", "train.eval_every": "7", "train.patience": "0"}
	saved  = map[string]string{
		PadsLastBatchKey: "true", SeedOrdersKey: "true",
		"train.examples_per_step": "6", "train.precision": "f32", "scaling.sharding.reduce_dtype": "f32",
		"train.batch": "12", "data.sequence_length": "528", "train.lr": "0.001", "train.eval_every": "5", "train.patience": "2",
	}
)

func load(t *testing.T, yaml string, settings ...string) (Request, *File) {
	t.Helper()
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", []byte(yaml))
	for _, s := range settings {
		b.Set(s)
	}
	if err := b.Check(); err != nil {
		t.Fatalf("%v in:\n%s", err, yaml)
	}
	r := Request{Config: cfg, Open: FindOpen(cfg, b.Sources()), GPU: true}
	r.Size = func(_ context.Context, p autoplan.Problem, omitted stepsize.Keys) (stepsize.Choice, error) {
		if p.Config.Train.Precision == "auto" {
			t.Error("the steps are sized before the precision is known")
		}
		return stepsize.Choice{Values: omitted.Select(chosen), Steps: 35}, nil
	}
	return r, NewFile(cfg, b.Sources(), r.Open)
}

func TestResolveKeepsSavedValuesUnlessTheyMayChange(t *testing.T) {
	const allow = "run.checkpoint.allow_changes="
	for _, c := range []struct {
		saved     map[string]string
		set, want string
	}{
		{nil, "", "bf16 bf16 batch=4 sequence_length=640 lr=2e-05 eval_every=7 patience=0"},
		{saved, "", "f32 f32 batch=12 sequence_length=528 lr=0.001 eval_every=5 patience=2"},
		{saved, allow + "train.lr,train.precision", "bf16 f32 batch=12 sequence_length=528 lr=2e-05 eval_every=5 patience=2"},
		{saved, allow + "[train.lr,train.precision]", "bf16 f32 batch=12 sequence_length=528 lr=2e-05 eval_every=5 patience=2"},
		{saved, allow + "train.batch", "f32 f32 batch=4 sequence_length=640 lr=0.001 eval_every=5 patience=2"},
		{saved, "train.examples_per_step=7", "f32 f32 batch=4 sequence_length=640 lr=0.001 eval_every=5 patience=2"},
		{saved, "data.sequence_length=600", "f32 f32 batch=4 sequence_length=640 lr=0.001 eval_every=5 patience=2"},
	} {
		r, _ := load(t, testYAML, strings.Fields(c.set)...)
		r.Saved = c.saved
		out, err := Resolve(t.Context(), r)
		v := out.Values
		if got := v.Precision + " " + v.ReduceDType + " " + v.Steps.String(); err != nil || got != c.want {
			t.Errorf("%q: got %s (%v), want %s", c.set, got, err, c.want)
		}
		v.Set(&r.Config)
		if !reflect.DeepEqual(r.Config, out.Config) {
			t.Errorf("%q: the values give %+v, but the result has %+v", c.set, r.Config, out.Config)
		}
	}
}

func TestKeepRestoresLists(t *testing.T) {
	var was config.Config
	config.Bind(&was)
	was.Train.Freeze, was.Train.LoRA.Targets = []string{"*.mlp.*", "layers.[0-3]"}, []string{"q_proj", "{k,v}_proj"}
	was.Train.GRPO.RewardWeights, was.Data.System = []float64{1, 0.5}, "[Be brief]"
	was.Train.NewTokens = []string{"<a b>"}
	r, _ := load(t, "data: {path: [random]}")
	got := r.Config.With(r.Open.Keep(r.Config, was.Flatten()))
	if !slices.Equal(got.Train.Freeze, was.Train.Freeze) || !slices.Equal(got.Train.LoRA.Targets, was.Train.LoRA.Targets) ||
		!slices.Equal(got.Train.GRPO.RewardWeights, was.Train.GRPO.RewardWeights) || got.Data.System != was.Data.System {
		t.Errorf("got %q, %q, %v and %q, want the saved values",
			got.Train.Freeze, got.Train.LoRA.Targets, got.Train.GRPO.RewardWeights, got.Data.System)
	}
	if len(got.Train.NewTokens) > 0 {
		t.Errorf("got the new tokens %q from an ambiguous list, want none", got.Train.NewTokens)
	}
}

func TestResolveAssumesLargestStepWithoutData(t *testing.T) {
	r, _ := load(t, testYAML)
	r.Size = nil
	if out, err := Resolve(t.Context(), r); err != nil || out.Config.Train.Batch != 8 || out.Choice.Values != nil {
		t.Errorf("got a batch of %d, %+v and %v; want 8 for 6 examples on 4 ranks", out.Config.Train.Batch, out.Choice, err)
	}
}

func TestResolveReturnsTypesWithErrorOfSize(t *testing.T) {
	r, _ := load(t, testYAML)
	r.Size = func(context.Context, autoplan.Problem, stepsize.Keys) (stepsize.Choice, error) {
		return stepsize.Choice{Values: chosen}, stepsize.ErrPlainText
	}
	if out, err := Resolve(t.Context(), r); !errors.Is(err, stepsize.ErrPlainText) || out.Values.Precision != "bf16" || out.Values.Steps != nil {
		t.Errorf("got %+v and %v", out.Values, err)
	}
}

func TestFileKeepsOpenAndDerivedKeys(t *testing.T) {
	r, file := load(t, testYAML)
	want := stepsize.Keys{"train.batch", "data.sequence_length", "train.lr", "train.eval_every", "train.patience"}
	if again, _ := load(t, string(file.Marshal())); !slices.Equal(r.Open.Omitted, want) ||
		!slices.Equal(again.Open.Omitted, want) || again.Open.Free != r.Open.Free || again.Open.Unset != r.Open.Unset {
		t.Errorf("%+v is open, and after reloading %+v", r.Open, again.Open)
	}
	out, err := Resolve(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	file.Set(out.Values)
	yaml := string(file.Marshal())
	if again, _ := load(t, yaml); again.Open.Omitted != nil ||
		again.Open.Free != r.Open.Free || !reflect.DeepEqual(again.Config, out.Config) {
		t.Errorf("%+v is open after reloading:\n%s", again.Open, yaml)
	}
	for _, line := range []string{
		"  precision: bf16  # from auto run.yaml:2", "  lr: 2.0e-05  # from train.examples_per_step", "  warmup: 0  # run.yaml:2",
		"  # recompute is left to strategy: auto", "    prefetch: 1  # run.yaml:3", "    batch: 3  # run.yaml:2",
	} {
		if !strings.Contains(yaml, "\n"+line+"\n") {
			t.Errorf("no line %q in:\n%s", line, yaml)
		}
	}
}

// A resumed run writes some of its checkpoint's values into config.yaml and the config of its later attempts.
func TestSavedValuesCannotAddKeys(t *testing.T) {
	const extra = "\n  grpo: {rewards: [other.py:f]}"
	for key, value := range saved {
		r, file := load(t, testYAML)
		r.Saved = maps.Clone(saved)
		r.Saved[key] = value + extra
		out, err := Resolve(t.Context(), r)
		isType := value == "f32"
		if isType != (err != nil) || isType && !strings.Contains(err.Error(), key+": the checkpoint has the invalid value") {
			t.Errorf("%s: got the error %v", key, err)
		}
		file.Set(out.Values)
		if strings.Contains(string(file.Marshal()), "other.py") {
			t.Errorf("%s: the saved text is in the config", key)
		}
	}

	// Text that does reach the file stays one value or one comment.
	r, _ := load(t, testYAML)
	file := NewFile(r.Config, map[string]config.Source{"train.warmup": {Name: "run.yaml" + extra}}, r.Open)
	file.Set(Values{Precision: "f32" + extra, Steps: stepsize.Values{"train.lr": "0.1" + extra}})
	if yaml := string(file.Marshal()); strings.Contains(yaml, extra) {
		t.Errorf("the text adds a key:\n%s", yaml)
	}
}

func TestStoredRunsKeepTheirDataOrder(t *testing.T) {
	for name, c := range map[string]struct {
		saved map[string]string
		keeps bool
	}{
		"a new run":           {nil, false},
		"an older checkpoint": {map[string]string{"train.seed": "7"}, true},
		"a newer checkpoint":  {map[string]string{"train.seed": "7", SeedOrdersKey: "true"}, false},
	} {
		var cfg config.Config
		config.Bind(&cfg)
		cfg.Data.Path = []string{"random"}
		local, derived, err := NewRequest(cfg, nil, c.saved).Preview(t.Context(), cfg)
		if err != nil || local.Train.KeepsDataOrder != c.keeps || derived.Config.Train.KeepsDataOrder != c.keeps {
			t.Errorf("%s: got %v, %v", name, local.Train.KeepsDataOrder, err)
		}
	}
}
