package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

// storageFixture is a run named "test" in one implementation of the storage.
type storageFixture struct {
	cfg    config.Config
	placer func() launcher.ClusterPlacer // nil for a run on this machine
	// rejectCommit makes the commit of a step fail. It is called when that step has ended.
	rejectCommit func(step int) error
}

func TestSharedDirectoryStorage(t *testing.T) {
	testtier.Medium(t)
	runStorageSuite(t, useDirectory)
}

func TestLauncherDiskStorage(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	runStorageSuite(t, func(t *testing.T, f *storageFixture) {
		if name := path.Base(t.Name()); name != "Resume" && name != "FailedSave" {
			testtier.Full(t) // TestSharedDirectoryStorage and TestClusterRecoversWithoutSharedStorage run the same code
		}
		useDirectory(t, f)
		f.placer = func() launcher.ClusterPlacer { return &testCluster{cfg: f.cfg, dirs: [2]string{t.TempDir()}} }
	})
}

func TestS3Storage(t *testing.T) {
	server := s3test.Start(t)
	runStorageSuite(t, func(t *testing.T, f *storageFixture) {
		t.Setenv("TMPDIR", t.TempDir())
		t.Cleanup(func() {
			server.Intercept(nil)
			if left := workingFiles(""); len(left) > 0 {
				t.Errorf("working directories remain: %v", left)
			}
		})
		f.cfg.Run.StoragePath = store.Join(s3test.Bucket, t.Name())
		f.cfg.Run.Processes.HeartbeatTimeout = 6 * time.Second // a second launcher waits for a renewal
		f.rejectCommit = func(step int) error {
			server.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
				if isPut(r, checkpoint.Name(step)+"/"+checkpoint.ManifestFile) {
					http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
				} else {
					s3.ServeHTTP(w, r)
				}
			})
			return nil
		}
	})
}

func useDirectory(_ *testing.T, f *storageFixture) {
	f.rejectCommit = func(step int) error {
		return os.MkdirAll(f.path(checkpoint.StagingName(step, 0), checkpoint.ManifestFile, "in the way"), 0o777)
	}
}

func runStorageSuite(t *testing.T, use func(*testing.T, *storageFixture)) {
	inputs := newInputs(t)
	for name, test := range map[string]func(*storageFixture, *testing.T){
		"Resume": (*storageFixture).testResume, "Extend": (*storageFixture).testExtend, "GoBack": (*storageFixture).testGoBack,
		"KeepBest": (*storageFixture).testKeepBest, "Damage": (*storageFixture).testDamage, "FailedSave": (*storageFixture).testFailedSave,
		"EarlierExport": (*storageFixture).testEarlierExport, "SecondLauncher": (*storageFixture).testSecondLauncher,
		"ForeignFiles": (*storageFixture).testForeignFiles,
	} {
		t.Run(name, func(t *testing.T) {
			// With a constant learning rate, a run's length does not change its steps.
			f := &storageFixture{cfg: testConfig(t, inputs, "train.schedule=constant", "run.checkpoint.every=2", "run.checkpoint.allow_changes=train.steps")}
			use(t, f)
			test(f, t)
		})
	}
}

func (f *storageFixture) path(name ...string) string {
	return store.Join(store.Join(f.cfg.Run.StoragePath, f.cfg.Run.Name), name...)
}

func (f *storageFixture) train(ctx context.Context, steps int, report onStep) (Result, string, error) {
	var out bytes.Buffer
	o, cfg := Options{Stdout: &out, Stderr: &out}, f.cfg
	cfg.Train.Steps = steps
	if f.placer != nil {
		o.Placer = f.placer()
	}
	if report != nil {
		o.Reporter = report
	}
	r, err := Train(ctx, cfg, o)
	return r, out.String(), err
}

// stop interrupts the run after step at, and returns the step that it reached. Ranks in
// other processes may be ahead.
func (f *storageFixture) stop(t *testing.T, at int) int {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, out, err := f.train(ctx, 1e6, func(step int) error {
		if step >= at {
			cancel()
		}
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("%v\n%s", err, out)
	}
	return r.Record.ExportedStep
}

// finish trains to the end, compares the weights with an undisturbed run's, and returns the output.
// Unless the run started from another's checkpoint, it also compares the metrics.
func (f *storageFixture) finish(t *testing.T, steps int) string {
	t.Helper()
	got, out, err := f.train(t.Context(), steps, nil)
	if err != nil || got.Dir != f.path() {
		t.Fatalf("%v, results in %s:\n%s", err, got.Dir, out)
	}
	cfg := f.cfg
	cfg.Train.Steps = steps
	cfg.Run.StoragePath = t.TempDir()
	cfg.Run.Checkpoint.Every = "off"
	cfg.Run.Checkpoint.ResumeFrom = ""
	want := mustTrain(t, cfg)
	if weightsOf(t, got) != weightsOf(t, want) || f.cfg.Run.Checkpoint.ResumeFrom == "" && metricsOf(t, got) != metricsOf(t, want) {
		t.Errorf("the run differs from the undisturbed one:\n%s\n%s", metricsOf(t, got), out)
	}
	return out
}

// versions maps the names of the run's files to their contents, or on S3 to their ETags, which take one request.
// It omits attempts.json, which a rejected launch may add.
func (f *storageFixture) versions(t *testing.T) map[string]string {
	all := map[string]string{}
	if store.IsURI(f.path()) {
		objects, err := store.List(t.Context(), f.path())
		must(t, err)
		for _, o := range objects {
			all[o.Name] = o.ETag
		}
	} else {
		eachFile(t, f.path(), func(name, content string) { all[name] = content })
	}
	delete(all, "attempts.json")
	return all
}

// wantRejected checks that a launch exits with code 2 and changes nothing.
func (f *storageFixture) wantRejected(t *testing.T, pattern string) {
	t.Helper()
	before := f.versions(t)
	_, _, err := f.train(t.Context(), 1e6, func(int) error { return errors.New("it trained") })
	wantError(t, err, exit.Usage, pattern)
	if !maps.Equal(f.versions(t), before) {
		t.Error("a rejected launch changed the run")
	}
}

func (f *storageFixture) write(t *testing.T, name, content string) {
	if store.IsURI(f.path()) {
		must(t, store.WriteFile(t.Context(), f.path(name), []byte(content)))
	} else {
		writeFile(t, f.path(name), content)
	}
}

// saved returns the steps of the run's intact checkpoints, newest first.
func (f *storageFixture) saved(t *testing.T) (steps []int) {
	dirs, err := checkpoint.List(t.Context(), f.path())
	must(t, err)
	for _, dir := range dirs {
		m, err := checkpoint.Verify(t.Context(), dir)
		must(t, err)
		steps = append(steps, m.Step)
	}
	return steps
}

func (f *storageFixture) testResume(t *testing.T) {
	step := f.stop(t, 3)
	f.cfg.Train.LR *= 2
	f.wantRejected(t, "^train.lr: .* in "+f.path())
	f.cfg.Train.LR /= 2
	wantMatch(t, f.finish(t, step+3), fmt.Sprintf("resuming from step %d .*the weights are in %s\n", step, f.path("model")))
	if got := f.saved(t); len(got) != 2 || got[0] != step+3 {
		t.Errorf("the run has checkpoints of steps %v", got)
	}
	f.wantRejected(t, f.path()+".* not empty.*this run succeeded.*--resume")
}

func (f *storageFixture) testExtend(t *testing.T) {
	f.cfg.Run.Checkpoint.Every = "auto"
	f.finish(t, 3)
	for _, name := range []string{"as-long", "longer"} {
		f.cfg.Run.Checkpoint.ResumeFrom, f.cfg.Run.Name = f.path(), name
		wantMatch(t, f.finish(t, map[string]int{"as-long": 3, "longer": 5}[name]), "resuming from step 3 ")
	}
	f.cfg.Run.Checkpoint.ResumeFrom = f.path()
	f.cfg.Run.StoragePath = t.TempDir()
	f.placer = nil
	wantMatch(t, f.finish(t, 6), "resuming from step 5 ")
}

func (f *storageFixture) testGoBack(t *testing.T) {
	f.cfg.Run.Checkpoint.NumToKeep = 0
	step := f.stop(t, 5)
	older, newest := f.path(checkpoint.Name(2)), f.path(checkpoint.Name(step))
	for _, from := range []string{older, older + "/", store.Join(older, checkpoint.ManifestFile), f.path(checkpoint.Name(1))} {
		f.cfg.Run.Checkpoint.ResumeFrom = from
		f.wantRejected(t, "^run.checkpoint.resume_from: .*new run.name")
	}
	f.cfg.Run.Checkpoint.ResumeFrom = newest
	if out := f.finish(t, step+1); strings.Contains(out, "warning") {
		t.Errorf("a resume from the newest checkpoint warned:\n%s", out)
	}
	f.cfg.Run.Name, f.cfg.Run.Checkpoint.ResumeFrom = "back", older
	step = f.stop(t, 3)
	wantMatch(t, f.finish(t, step+1), fmt.Sprintf("ignoring %s.*resuming from step %d ", older, step))
}

// testKeepBest keeps the highest loss, which is the first, and never has train.eval_every.
func (f *storageFixture) testKeepBest(t *testing.T) {
	c := &f.cfg.Run.Checkpoint
	c.NumToKeep = 1
	c.ScoreAttribute = "eval_loss"
	c.ScoreOrder = "max"
	f.cfg.Train.EvalPacks = 2
	_, out, err := f.train(t.Context(), 7, nil)
	must(t, err)
	if got := f.saved(t); !slices.Equal(got, []int{7, 2}) || strings.Contains(out, "warning") {
		t.Errorf("the run kept steps %v:\n%s", got, out)
	}
}

func (f *storageFixture) testDamage(t *testing.T) {
	step, shard := f.stop(t, 3), checkpoint.ShardName(0)
	files, previous := map[string]string{}, f.saved(t)[1]
	for name := range f.versions(t) {
		files[name] = readFile(t, f.path(name))
	}
	flip := func(b []byte) []byte { b[len(b)/4] ^= 1; return b } // in a shard, this is a weight
	for i, c := range []struct {
		file   string
		change func([]byte) []byte // nil deletes the file
	}{
		{shard, flip},
		{shard, func(b []byte) []byte { return b[:9] }},
		{shard, nil},
		{checkpoint.ManifestFile, flip},
		{checkpoint.ManifestFile, nil},
		{"tokenizer.json", flip},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			if store.IsURI(f.path()) { // a corrupt shard, a missing shard and a missing manifest; TestSharedDirectoryStorage has all cases
				testtier.EveryNth(t, i, 2)
			}
			f.cfg.Run.Name = fmt.Sprint("copy-", i)
			for name, content := range files {
				if name != path.Join(checkpoint.Name(step), c.file) {
					f.write(t, name, content)
				} else if c.change != nil {
					f.write(t, name, string(c.change([]byte(content))))
				}
			}
			if c.file != "tokenizer.json" && checkpoint.Export(t.Context(), f.path(checkpoint.Name(step)),
				checkpoint.States[0], f.path("candidate"), hf.Export{}) == nil {
				t.Error("a damaged checkpoint was exported")
			}
			wantMatch(t, f.finish(t, step), fmt.Sprintf("%s.*resuming from step %d ", c.file, previous))
			wantMatch(t, readFile(t, f.path("logs/launcher.log")), c.file)
			if f.saved(t)[0] != step || f.versions(t)["candidate/model.safetensors"] != "" {
				t.Error("the step was not saved again, or a partial export remains")
			}
		})
	}
}

func (f *storageFixture) testFailedSave(t *testing.T) {
	f.cfg.Run.Checkpoint.NumToKeep = 1
	_, out, err := f.train(t.Context(), 4, func(step int) error {
		if step == 4 {
			return f.rejectCommit(step)
		}
		return nil
	})
	must(t, err)
	const warnings = "step 4 was not saved.*1 checkpoint could not be saved, the last at step 4: .*the newest checkpoint is .*_000002\n"
	wantMatch(t, out, warnings)
	wantMatch(t, readFile(t, f.path("logs/launcher.log")), warnings)
	if !strings.Contains(readFile(t, f.path("report.html")), "1 checkpoint could not be saved") {
		t.Error("report.html does not mention the failed save")
	}
	wantMatch(t, readFile(t, f.path(runFile)), `"failed_saves": \[\s*{\s*"step": 4,\s*"reason": "\w`)
	if got := f.saved(t); !slices.Equal(got, []int{2}) {
		t.Errorf("the run has checkpoints of steps %v", got)
	}
}

func (f *storageFixture) testEarlierExport(t *testing.T) {
	first := f.stop(t, 1)
	f.cfg.Run.Checkpoint.Every = "off"
	far := f.stop(t, first+50)
	want := readFile(t, f.path("model/model.safetensors"))
	near := f.stop(t, first+1)
	if near < far && readFile(t, f.path(fmt.Sprint("model.step_", far), "model.safetensors")) != want {
		t.Errorf("the export of step %d was not kept", far)
	}
	os.RemoveAll(f.path("logs")) // as a user might
	f.finish(t, max(near, far))
	for name := range f.versions(t) {
		if strings.HasPrefix(name, "model.step_") {
			t.Errorf("the superseded %s remains", name)
		}
	}
	f.cfg.Run.Name = "no-checkpoint"
	f.stop(t, 1)
	f.wantRejected(t, f.path()+" has a model but no checkpoint")
}

func (f *storageFixture) testSecondLauncher(t *testing.T) {
	_, _, err := f.train(t.Context(), 1, func(int) error {
		_, _, err := f.train(t.Context(), 1, nil)
		wantError(t, err, exit.Usage, "another launcher is running it")
		return nil
	})
	must(t, err)
}

func (f *storageFixture) testForeignFiles(t *testing.T) {
	f.write(t, "notes.txt", "mine")
	f.wantRejected(t, "not empty")
}
