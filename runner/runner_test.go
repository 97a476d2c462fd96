package runner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/testutil/testbinary"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/model"
)

func TestMain(m *testing.M) {
	progress.Muted.Store(true)
	testbinary.CacheDigest()
	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "agent":
			ctx, _ := exit.HandleSignals()
			os.Exit(Agent(ctx, []string{os.Args[0], "rank"}))
		case "launcher": // for tests that signal it
			var cfg config.Config
			config.Bind(&cfg).Load("argument", []byte(os.Args[2]))
			_, err := Train(context.Background(), cfg, Options{Stdout: os.Stdout, Stderr: os.Stderr})
			fmt.Println(err)
			os.Exit(exit.Code(context.Background(), err))
		case "rank":
			os.Exit(Rank(context.Background()))
		}
	}
	os.Exit(m.Run())
}

const testModel = `{"model_type": "qwen2", "vocab_size": 320, "hidden_size": 32, "intermediate_size": 64,
 "num_hidden_layers": 1, "num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 16,
 "max_position_embeddings": 128, "tie_word_embeddings": true}`

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o777))
	must(t, os.WriteFile(path, []byte(content), 0o777))
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	content, err := store.ReadFile(t.Context(), store.Join(path[0], path[1:]...))
	must(t, err)
	return string(content)
}

// newInputs returns a directory with a model and a corpus.
func newInputs(t *testing.T) string {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "model", "config.json"), testModel)
	for i := range 8 {
		writeFile(t, filepath.Join(dir, "src", fmt.Sprint(i, ".go")), strings.Repeat(fmt.Sprintf("the %d cats and the old dogs run. ", i), 20))
	}
	return dir
}

// testConfig trains on the inputs in dir, or with "" in each node's working directory.
func testConfig(t *testing.T, dir string, settings ...string) config.Config {
	t.Helper()
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("test", fmt.Appendf(nil, `
model: %q
data: {path: [%q], include: ["*.go"], cache_dir: %q, holdout: 0.25, sequence_length: 16, tokenizer: train, vocab_size: 270}
train: {steps: 3, batch: 4, precision: f32, baseline: none}
scaling: {device: cpu, threads: 1, sharding: {strategy: full_shard, reduce_dtype: f32}}
run: {name: test, storage_path: %q, processes: {deadline: 1m, listen: "127.0.0.1:0"}}
`, filepath.Join(dir, "model"), filepath.Join(dir, "src"), filepath.Join(dir, "cache"), t.TempDir()))
	for _, s := range settings {
		b.Set(s)
	}
	if src, err := model.Resolve(cfg.Model); err == nil && cfg.Train.CheckInitialWeights(src, cfg.Data) != nil {
		b.Set("train.weights=fresh") // the fixture has only a tokenizer
	}
	must(t, b.Check())
	return cfg
}

func wantError(t *testing.T, err error, code int, pattern string) {
	t.Helper()
	if got := exit.Code(t.Context(), err); got != code || !regexp.MustCompile(pattern).MatchString(oneLine(err)) {
		t.Errorf("exit code %d with %v, want %d with %q", got, err, code, pattern)
	}
}

// onStep is a reporter that calls a function after each step.
type onStep func(step int) error

func (f onStep) Step(s record.StepReport) error      { return f(s.Step) }
func (onStep) Evaluated(int, train.Evaluation) error { return nil }

func TestPanicIsRecordedAsOutcome(t *testing.T) {
	cfg := testConfig(t, newInputs(t))
	defer func() {
		if p := recover(); p != "out of range" {
			t.Errorf("recovered %v", p)
		}
		rec, err := record.LoadRun(filepath.Join(cfg.Run.StoragePath, "test", "run.json"))
		must(t, err)
		want := record.OutcomeOf(exit.Failure, "panic: out of range")
		want.Cause = exit.CauseCrashed
		if rec.Outcome != want {
			t.Errorf("outcome %+v, want %+v", rec.Outcome, want)
		}
	}()
	Train(t.Context(), cfg, Options{Reporter: onStep(func(int) error { panic("out of range") })})
}

func TestCancellationExportsModel(t *testing.T) {
	testtier.Medium(t)
	for _, ranks := range []string{"1", "2"} {
		ctx, cancel := context.WithCancel(t.Context())
		cfg := testConfig(t, newInputs(t), "train.steps=1000000", "scaling.num_workers="+ranks)
		result, err := Train(ctx, cfg, Options{Reporter: onStep(func(int) error { cancel(); return nil })})
		cancel()
		if !errors.Is(err, context.Canceled) || result.Record.Outcome.State != record.Interrupted {
			t.Errorf("%s ranks: %v, %+v", ranks, err, result.Record.Outcome)
		}
		readFile(t, result.Dir, "model", "model.safetensors")
	}
}

func TestReporterErrorStopsRanks(t *testing.T) {
	testtier.Medium(t)
	cfg := testConfig(t, newInputs(t), "train.steps=1000000", "scaling.num_workers=2")
	_, err := Train(t.Context(), cfg, Options{Reporter: onStep(func(int) error { return errors.New("disk full") })})
	wantError(t, err, exit.Failure, "^disk full$")
}

func TestConfigBuiltInGoIsValidated(t *testing.T) {
	cfg := testConfig(t, newInputs(t))
	cfg.Scaling.Device = "tpu"
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "scaling.device: tpu")
}

func TestCreateRunDirKeepsAnotherRun(t *testing.T) {
	storage := t.TempDir()
	writeFile(t, filepath.Join(storage, "a", "run.json"), "theirs")
	if _, err := createRunDir(config.Run{StoragePath: storage, Name: "a"}, "run"); err == nil {
		t.Error("a directory in use was accepted")
	}
	readFile(t, storage, "a", "run.json")
}

func TestForwardedVariablesAreDefaultsWithoutCredentials(t *testing.T) {
	t.Setenv("HF_TOKEN", "secret")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("NCCL_ALGO", "Ring")
	t.Setenv("NCCL_SOCKET_IFNAME", "head0")
	job, err := json.Marshal(spec{YAML: "data: {path: [x]}\nscaling: {device: cuda}", Defaults: forwardedEnvironment()})
	must(t, err)
	os.Unsetenv("NCCL_ALGO") // from here on, this is the worker
	t.Setenv("NCCL_SOCKET_IFNAME", "eth0")
	dir := t.TempDir()
	env, err := rankEnvironment(launcher.Start{Rank: 3, Nodes: 2, Dir: dir, Config: job}, nil)
	must(t, err)
	all := strings.Join(env, "\n")
	if bytes.Contains(job, []byte("secret")) || strings.Contains(all, "head0") || !slices.Contains(env, "NCCL_ALGO=Ring") ||
		!strings.Contains(all, "NCCL_DEBUG_FILE="+dir+"/evidence/nccl.rank-0003") {
		t.Errorf("spec %s gives\n%s", job, all)
	}
}
