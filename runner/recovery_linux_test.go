package runner

import (
	"bytes"
	"context"
	"errors"
	"math"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

func weightsOf(t *testing.T, r Result) string {
	return readFile(t, r.Dir, "model", "model.safetensors")
}

// metricsOf returns progress.csv without its timings.
func metricsOf(t *testing.T, r Result) string {
	return regexp.MustCompile(`(?m)^((?:[^,\n]*,){5})[^,]*,[^,]*`).ReplaceAllString(readFile(t, r.Dir, "progress.csv"), "$1")
}

func mustTrain(t *testing.T, cfg config.Config) Result {
	t.Helper()
	var out bytes.Buffer
	r, err := Train(t.Context(), cfg, Options{Stdout: &out, Stderr: &out})
	if err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	return r
}

// interruptAt stops a single-rank run after a step.
func interruptAt(t *testing.T, cfg config.Config, at int) Result {
	t.Helper()
	if cfg.Scaling.Workers > 1 {
		t.Fatal("interruptAt needs one rank: ranks in other processes could finish before they see the interruption")
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, err := Train(ctx, cfg, Options{Reporter: onStep(func(step int) error {
		if step == at {
			cancel()
		}
		return nil
	})})
	wantError(t, err, exit.Interrupted, "canceled")
	return r
}

func TestRunStoppedAfterExportResumes(t *testing.T) {
	cfg := testConfig(t, newInputs(t), "train.steps=2", "train.sample.prompts=[the]", "train.sample.tokens=2")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stopped, err := Train(ctx, cfg, Options{Stdout: &cancelWriter{text: "the weights are in", cancel: cancel}})
	wantError(t, err, exit.Interrupted, "canceled")
	want := weightsOf(t, stopped)
	got := mustTrain(t, cfg)
	if r := got.Record; weightsOf(t, got) != want || len(r.Samples) != 1 || r.Resumable || r.Attempts[1].ResumedStep != 2 {
		t.Errorf("the weights differ, or the record has the samples %v and the attempts %+v", r.Samples, r.Attempts)
	}
}

func TestResumeIsBitIdentical(t *testing.T) {
	inputs := newInputs(t)
	for _, settings := range [][]string{nil, {"train.precision=bf16", "train.optimizer.stochastic_rounding=true"}, {"scaling.sharding.offload=all"}} {
		settings = append(settings, "train.steps=6", "train.eval_every=2")
		want, cfg := mustTrain(t, testConfig(t, inputs, settings...)), testConfig(t, inputs, settings...)
		interruptAt(t, cfg, 3)
		interruptAt(t, cfg, 6) // before the final evaluation
		got := mustTrain(t, cfg)
		if weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) {
			t.Errorf("%v: the resumed run differs:\n%s\nwant\n%s", settings, metricsOf(t, got), metricsOf(t, want))
		}
		if a := got.Record.Attempts; len(a) != 3 || a[1].ResumedStep != 3 || a[2].ResumedStep != 6 {
			t.Errorf("attempts: %+v", a)
		}
		_, err := Train(t.Context(), cfg, Options{})
		wantError(t, err, exit.Usage, "not empty.*this run succeeded")
	}
}

func TestResumeRejectsChanges(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	cfg := testConfig(t, inputs)
	dir := interruptAt(t, cfg, 1).Dir
	before := readFile(t, dir, "run.json")
	cfg.Train.LR, cfg.Train.Steps = 0.5, 4
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, `^train.lr: "0.5" differs .*; train.steps: "4" differs from "3"`)
	cfg.Run.Checkpoint.AllowChanges = "train.lr, train.steps"
	writeFile(t, filepath.Join(inputs, "src", "1.go"), "more text")
	_, err = Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, `^data.path: the dataset`)
	if readFile(t, dir, "run.json") != before {
		t.Error("a rejected resume changed run.json")
	}
	cfg.Run.Checkpoint.AllowChanges += ",data.path"
	mustTrain(t, cfg)
}

func TestClusterFallsBackWhenOneRankFindsDamage(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := newTestCluster(t, "run.checkpoint.every=1", "scaling.num_workers=2")
	want, err := c.train(t)
	must(t, err)
	shard := filepath.Join(want.Dir, checkpoint.Name(3), checkpoint.ShardName(1))
	content := []byte(readFile(t, shard))
	content[len(content)-1] ^= 1
	writeFile(t, shard, string(content))

	c.cfg.Run.Name, c.cfg.Run.Checkpoint.ResumeFrom = "second", filepath.Dir(shard)
	_, err = c.train(t)
	wantError(t, err, exit.Usage, "no intact checkpoint: .*rank-00001")
	c.cfg.Run.Name, c.cfg.Run.Checkpoint.ResumeFrom = "third", want.Dir
	got, err := c.train(t)
	must(t, err)
	if a := got.Record.Attempts; len(a) != 2 || a[1].ResumedStep != 2 || weightsOf(t, got) != weightsOf(t, want) {
		t.Errorf("the resumed run differs; attempts: %+v", a)
	}
}

func TestResumeKeepsTaskAccuracyBefore(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	questions := filepath.Join(inputs, "task.jsonl")
	rows := strings.Repeat(`{"prompt": "the", "completion": "a", "choices": ["a", "b"]}`+"\n"+`{"prompt": "the", "completion": "b", "choices": ["a", "b"]}`+"\n", 5)
	writeFile(t, questions, rows)
	want := mustTrain(t, testConfig(t, inputs, "train.task.path="+questions)).Record.Task
	cfg := testConfig(t, inputs, "train.task.path="+questions)
	interruptAt(t, cfg, 1)
	interruptAt(t, cfg, 2)
	var out bytes.Buffer
	got, err := Train(t.Context(), cfg, Options{Stdout: &out})
	must(t, err)
	if want.Before.Correct != 5 || !reflect.DeepEqual(got.Record.Task, want) || strings.Contains(out.String(), "weights: ") {
		t.Errorf("got %+v, want %+v and no origin of the base weights:\n%s", got.Record.Task, want, &out)
	}

	writeFile(t, questions, strings.ReplaceAll(rows, "the", "old"))
	cfg.Run.Name, cfg.Run.Checkpoint.ResumeFrom = "other", got.Dir
	if task := mustTrain(t, cfg).Record.Task; task.Before != nil {
		t.Errorf("the result of other examples was used: %+v", task)
	}
}

// trainAndKillNode kills the agent of node 1 once the checkpoint of step 2 exists. Rank 1 blocks
// after step 3, so the first attempt cannot finish before that.
func trainAndKillNode(t *testing.T, cfg config.Config, o Options) Result {
	t.Helper()
	t.Setenv(faultVariable, "block")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		dir := record.At(filepath.Join(cfg.Run.StoragePath, "test"))
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if saved, _ := checkpoint.List(ctx, dir.Path()); len(saved) == 0 {
				continue
			}
			if rec, err := dir.ReadRun(); err == nil {
				if pid, ok := rec.Attempts[0].Nodes[1].PID.Get(); ok {
					syscall.Kill(pid, syscall.SIGKILL)
					return
				}
			}
		}
	}()
	r, err := Train(ctx, cfg, o)
	must(t, err)
	return r
}

func TestClusterRecoversWithoutSharedStorage(t *testing.T) {
	testtier.Long(t)
	settings := []string{
		"train.steps=8", "run.checkpoint.every=2", "run.failure.max_failures=1",
		"train.precision=bf16", "train.optimizer.stochastic_rounding=true",
	}
	want := mustTrain(t, testConfig(t, newInputs(t), append(settings, "scaling.num_workers=4", "scaling.nodes=2")...))
	c := newTestCluster(t, settings...)
	got := trainAndKillNode(t, c.cfg, Options{Placer: c})
	a := got.Record.Attempts
	if len(a) != 2 || a[1].ResumedStep == 0 || weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) {
		t.Errorf("the recovered run differs; attempts: %+v", a)
	}
}

func TestNonFiniteGradientIsNotRetried(t *testing.T) {
	testtier.Medium(t)
	r, err := Train(t.Context(), testConfig(t, newInputs(t), "train.lr=1e30", "run.failure.max_failures=3"), Options{})
	wantError(t, err, exit.Failure, "not finite")
	if n := len(r.Record.Attempts); n != 1 {
		t.Errorf("%d attempts", n)
	}
}

func TestSameManifestDoesNotRepeatTrainingFailure(t *testing.T) {
	testtier.Medium(t)
	t.Setenv(provenance.ManifestVariable, "sha256:1")
	cfg := testConfig(t, newInputs(t), "train.lr=1e30", "run.checkpoint.every=1")
	r, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Failure, "not finite")
	before := readFile(t, r.Dir, runFile)
	_, err = Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, "same manifest.*failed: step 2: .*not finite")
	if readFile(t, r.Dir, runFile) != before {
		t.Error("the rejected retry changed run.json")
	}
	for _, digest := range []string{"sha256:2", "", ""} {
		t.Setenv(provenance.ManifestVariable, digest)
		_, err = Train(t.Context(), cfg, Options{})
		wantError(t, err, exit.Failure, "^step 2: .*not finite")
	}
	t.Setenv(provenance.ManifestVariable, "sha256:1")
	cfg = testConfig(t, newInputs(t))
	interruptAt(t, cfg, 1)
	mustTrain(t, cfg)
}

// TestFormat1CheckpointResumes must keep passing with the committed files, which two
// ranks wrote from the run.yaml beside them.
func TestFormat1CheckpointResumes(t *testing.T) {
	t.Chdir(filepath.Join("testdata", "format1"))
	var cfg config.Config
	config.Bind(&cfg).LoadFile("run.yaml")
	cfg.Run.StoragePath = t.TempDir()
	want, _ := mustTrain(t, cfg).Record.Figures.Loss.Get()
	cfg.Run.Checkpoint.ResumeFrom = checkpoint.Name(2)
	r := mustTrain(t, cfg).Record
	if got, _ := r.Figures.Loss.Get(); math.Abs(got-want) > 1e-5*want || r.Attempts[0].ResumedStep != 2 {
		t.Errorf("loss %v after %+v, want %v", got, r.Attempts, want)
	}
}

// shrinkingCluster loses node 1 as soon as it is placed, and never gets it back.
type shrinkingCluster struct {
	*testCluster
	lost bool
}

func (c *shrinkingCluster) PlaceNodes(ctx context.Context, r launcher.Request) ([]launcher.Placement, error) {
	if c.lost && r.Nodes > 1 {
		return nil, errors.New("need 2 nodes, found 1")
	}
	all, err := c.testCluster.PlaceNodes(ctx, r)
	if err == nil && !c.lost {
		c.lost = true
		all[1].Kill()
	}
	return all, err
}

func TestRestartOnFewerNodes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := &shrinkingCluster{testCluster: newTestCluster(t, "scaling.min_nodes=1", "run.failure.max_failures=1", "run.processes.kill_grace=1s")}
	r, err := Train(t.Context(), c.cfg, Options{Placer: c})
	must(t, err)
	if r.Record.Mesh != record.Known("1x2") || len(r.Record.Attempts) != 3 {
		t.Errorf("mesh %v after %+v", r.Record.Mesh, r.Record.Attempts)
	}
}

func TestDamagedMetricsRejectResumeBeforeTraining(t *testing.T) {
	cfg := testConfig(t, newInputs(t))
	writeFile(t, filepath.Join(interruptAt(t, cfg, 1).Dir, "progress.csv"), "edited\n")
	cfg.Scaling.Workers = 2
	_, err := Train(t.Context(), cfg, Options{Reporter: onStep(func(int) error { t.Error("it trained"); return nil })})
	wantError(t, err, exit.Usage, "progress.csv: unexpected columns")
}

func TestBlockedLauncherStillExits(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	cfg := testConfig(t, newInputs(t), "scaling.num_workers=2", "train.lr=1e30", "run.processes.stall_timeout=8s")
	_, err := Train(t.Context(), cfg, Options{Reporter: onStep(func(int) error { select {} })})
	wantError(t, err, exit.Hung, "not finite.*the launcher is blocked")
}

func TestResumeRejectsChangedReduceDType(t *testing.T) {
	testtier.Medium(t)
	inputs := newInputs(t)
	saved := mustTrain(t, testConfig(t, inputs, "scaling.num_workers=2", "run.checkpoint.every=2"))
	cfg := testConfig(t, inputs, "scaling.num_workers=2", "scaling.sharding.reduce_dtype=bf16")
	cfg.Run.Checkpoint.ResumeFrom = filepath.Join(saved.Dir, "checkpoint_000002")
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, `reduce_dtype: "bf16" differs from "f32"`)
	cfg.Run.Checkpoint.AllowChanges = "scaling.sharding.reduce_dtype"
	mustTrain(t, cfg)
}
