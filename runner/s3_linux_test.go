package runner

import (
	"bytes"
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

// s3Fixture is a six-step run on S3 that saves at every second step. Its tests inject the faults
// that only S3 has; TestS3Storage has the rest.
type s3Fixture struct {
	*s3test.Server
	inputs string
	cfg    config.Config
	uri    string
	want   Result // of the same run in a directory
}

func TestS3Run(t *testing.T) {
	server, inputs := s3test.Start(t), newInputs(t)
	cfg := testConfig(t, inputs, "train.steps=6", "run.checkpoint.every=2")
	want := mustTrain(t, cfg)
	for name, test := range map[string]func(*s3Fixture, *testing.T){
		"ReadOnly": (*s3Fixture).testReadOnly, "RejectedRun": (*s3Fixture).testRejectedRun,
		"Outage": (*s3Fixture).testOutage, "FailedUpload": (*s3Fixture).testFailedUpload,
		"RejectedUploadOnKubernetes": (*s3Fixture).testRejectedUploadOnKubernetes,
		"KilledLauncher":             (*s3Fixture).testKilledLauncher,
		"StaleLauncher":              (*s3Fixture).testStaleLauncher, "Cluster": (*s3Fixture).testCluster,
		"CommitRetry": (*s3Fixture).testCommitRetry, "Eviction": (*s3Fixture).testEviction, "TempCleaner": (*s3Fixture).testTempCleaner,
		"DirectExport": (*s3Fixture).testDirectExport, "DirectExportOutage": (*s3Fixture).testDirectExportOutage,
		"DirectExportGivesUp": (*s3Fixture).testDirectExportGivesUp, "DirectMerge": (*s3Fixture).testDirectMerge,
		"DirectExportInParts": (*s3Fixture).testDirectExportInParts, "GrowingReplies": (*s3Fixture).testGrowingReplies,
		"Encryption": (*s3Fixture).testEncryption, "RestartDuringOutage": (*s3Fixture).testRestartDuringOutage,
		"LockDuringOutage": (*s3Fixture).testLockDuringOutage,
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TMPDIR", t.TempDir())
			defer server.Intercept(nil)
			f := &s3Fixture{Server: server, inputs: inputs, cfg: cfg, want: want}
			f.cfg.Run.StoragePath = store.Join(s3test.Bucket, name)
			f.setName("test")
			test(f, t)
		})
	}
}

func (f *s3Fixture) setName(name string) {
	f.cfg.Run.Name, f.uri = name, store.Join(f.cfg.Run.StoragePath, name)
}

// listing returns the names and ETags of the run's objects.
func (f *s3Fixture) listing(t *testing.T) (lines string) {
	objects, err := store.List(t.Context(), f.uri)
	must(t, err)
	for _, o := range objects {
		lines += o.Name + " " + o.ETag + "\n"
	}
	return lines
}

// finish trains to the end, compares what S3 holds with the undisturbed run, and returns the output.
func (f *s3Fixture) finish(t *testing.T, o Options) string {
	t.Helper()
	var out bytes.Buffer
	o.Stdout = &out
	if o.Stderr == nil {
		o.Stderr = &out
	}
	got, err := Train(t.Context(), f.cfg, o)
	if err != nil || got.Dir != f.uri || strings.Contains(out.String(), "gofsdp-run-") {
		t.Fatalf("%v, results in %s:\n%s", err, got.Dir, &out)
	}
	got.Dir = t.TempDir()
	must(t, (&store.Mirror{Dir: got.Dir, URI: f.uri}).Download(t.Context()))
	if weightsOf(t, got) != weightsOf(t, f.want) || metricsOf(t, got) != metricsOf(t, f.want) {
		t.Errorf("the run differs from the undisturbed one:\n%s\n%s", metricsOf(t, got), &out)
	}
	if got, want := recordNames(t, got.Dir), recordNames(t, f.want.Dir); got != want {
		t.Errorf("S3 has %s, want %s", got, want)
	}
	eachFile(t, got.Dir, func(name, content string) {
		if strings.Contains(content, s3test.SecretKey) || strings.Contains(content, s3test.AccessKey) {
			t.Errorf("%s contains credentials", name)
		}
	})
	if strings.Contains(readFile(t, got.Dir, "report.html"), "gofsdp-run-") {
		t.Error("report.html names the working directory")
	}
	return out.String()
}

// recordNames lists the top-level files of a run.
func recordNames(t *testing.T, dir string) (names string) {
	eachFile(t, dir, func(name, _ string) {
		if name, _, _ = strings.Cut(name, ".tfevents"); !strings.Contains(name, "/") {
			names += name + " "
		}
	})
	return names
}

func eachFile(t *testing.T, dir string, visit func(name, content string)) {
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			visit(name, readFile(t, dir, name))
		}
		return err
	}))
}

func wantMatch(t *testing.T, text, pattern string) {
	t.Helper()
	if !regexp.MustCompile("(?s)" + pattern).MatchString(text) {
		t.Errorf("no match for %q in:\n%s", pattern, text)
	}
}

func (f *s3Fixture) wantAbsent(t *testing.T, pattern string) {
	t.Helper()
	if found := regexp.MustCompile(pattern).FindString(f.listing(t)); found != "" {
		t.Errorf("S3 still has %s", found)
	}
}

func isPut(r *http.Request, part string) bool {
	return r.Method == http.MethodPut && strings.Contains(r.URL.Path, part)
}

func (f *s3Fixture) testRejectedRun(t *testing.T) {
	f.cfg.Scaling.Workers, f.cfg.Data.Path = 2, []string{s3test.Bucket + "/absent"}
	_, err := Train(t.Context(), f.cfg, Options{})
	wantError(t, err, exit.Usage, "^data.path: s3://test/absent does not exist")
	f.wantAbsent(t, ".+")
}

// testReadOnly rejects and resumes a finished run without writing to it.
func (f *s3Fixture) testReadOnly(t *testing.T) {
	f.finish(t, Options{})
	f.wantAbsent(t, "launcher.lock")
	t.Setenv("AWS_ACCESS_KEY_ID", s3test.ReadOnlyKey)
	_, err := Train(t.Context(), f.cfg, Options{})
	wantError(t, err, exit.Usage, "s3://.* not empty.*this run succeeded")
	f.cfg.Run.StoragePath, f.cfg.Run.Checkpoint.ResumeFrom = t.TempDir(), f.uri
	mustTrain(t, f.cfg)
}

// onWarning is a writer that passes each write to a function.
type onWarning func(string)

func (f onWarning) Write(p []byte) (int, error) { f(string(p)); return len(p), nil }

// testOutage takes S3 away during the verification of a checkpoint, and again from a save
// until after the export.
func (f *s3Fixture) testOutage(t *testing.T) {
	f.cfg.Run.Checkpoint.NumToKeep = 1
	interruptAt(t, f.cfg, 2)
	var down atomic.Bool
	var verifying, committing sync.Once
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if strings.HasSuffix(r.URL.Path, checkpoint.ShardName(0)) {
			verifying.Do(func() { down.Store(true) })
		}
		if isPut(r, "checkpoint_000004/manifest") {
			committing.Do(func() { down.Store(true) })
		}
		if down.Load() {
			s3test.Outage(w, r, s3)
		}
		s3.ServeHTTP(w, r)
	})
	var warnings string
	f.finish(t, Options{Stderr: onWarning(func(line string) {
		warnings += line
		if strings.Contains(line, "retrying") {
			down.Store(false)
		}
	})})
	wantMatch(t, warnings, "needs the last checkpoint.*step 4 was not saved.*until the upload succeeds")
	_, err := checkpoint.Verify(t.Context(), store.Join(f.uri, checkpoint.Name(2)))
	must(t, err)
	wantMatch(t, readFile(t, f.uri, "logs/launcher.log"), "step 4 was not saved")
}

func (f *s3Fixture) testFailedUpload(t *testing.T) {
	defer func(d time.Duration) { finalSyncTimeout = d }(finalSyncTimeout)
	f.cfg.Run.Processes.StallTimeout, finalSyncTimeout = 0, time.Millisecond
	interruptAt(t, f.cfg, 1)
	model := regexp.MustCompile(`(model/.*\n)+`)
	earlier := model.FindString(f.listing(t))
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if isPut(r, "model.safetensors") {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
		} else {
			s3.ServeHTTP(w, r)
		}
	})
	got, err := Train(t.Context(), f.cfg, Options{})
	wantError(t, err, exit.Failure, "not uploaded: .*access denied.* they are in "+got.Dir)
	if weightsOf(t, got) != weightsOf(t, f.want) {
		t.Error("the local model differs")
	}
	if now := model.FindString(f.listing(t)); now == "" || now != earlier {
		t.Errorf("the failed upload changed the earlier model from\n%s\nto\n%s", earlier, now)
	}
	f.Intercept(nil)
	wantMatch(t, f.finish(t, Options{}), "resuming from step 6 ")
}

// KubeRay may delete the head when the launcher exits, unless the RayJob says otherwise.
func (f *s3Fixture) testRejectedUploadOnKubernetes(t *testing.T) {
	defer func(d time.Duration) { finalSyncTimeout = d }(finalSyncTimeout)
	f.cfg.Run.Processes.StallTimeout, finalSyncTimeout = 0, time.Nanosecond
	t.Setenv("KUBERNETES_SERVICE_HOST", "api")
	var out heldWatcher
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if isPut(r, "model.safetensors") && !out.Load() {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
		} else {
			s3.ServeHTTP(w, r)
		}
	})
	o := Options{Ray: &record.Ray{JobID: "job"}, Stdout: &out}
	t.Setenv(provenance.HeadKeptVariable, "1")
	_, err := Train(t.Context(), f.cfg, o)
	wantError(t, err, exit.Failure, "not uploaded")

	t.Setenv(provenance.HeadKeptVariable, "")
	if got, err := Train(t.Context(), f.cfg, o); err != nil || got.Dir != f.uri || !out.Load() {
		t.Errorf("got %q and %v; the launcher has waited: %t", got.Dir, err, out.Load())
	}
}

// heldWatcher becomes true when a launcher reports that it only waits for S3.
type heldWatcher struct{ atomic.Bool }

func (w *heldWatcher) Write(p []byte) (int, error) {
	w.CompareAndSwap(false, strings.HasPrefix(string(p), text.HeldPrefix))
	return len(p), nil
}

// signalLauncher starts a launcher process with its own disk, and signals it when it writes
// the object that part names, after its first checkpoint. That request is held until resume, and
// then delivered unless the process was killed. resume returns the process's output.
func (f *s3Fixture) signalLauncher(t *testing.T, part string, signal syscall.Signal) (resume func() string) {
	var cfg config.Config
	b := config.Bind(&cfg)
	cfg = f.cfg
	cfg.Run.Processes.HeartbeatTimeout = time.Second
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), os.Args[0], "launcher", string(b.Marshal()))
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	cmd.Stdout = &out
	cmd.Stderr = &out
	reached, exited := make(chan struct{}), make(chan error, 1)
	held, release := context.WithCancel(t.Context())
	t.Cleanup(release)
	var committed, seen atomic.Bool
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if committed.Load() && isPut(r, part) && !seen.Swap(true) {
			close(reached)
			<-held.Done()
			if signal == syscall.SIGKILL {
				return
			}
		}
		if isPut(r, checkpoint.ManifestFile) {
			committed.Store(true)
		}
		s3.ServeHTTP(w, r)
	})
	must(t, cmd.Start())
	go func() { exited <- cmd.Wait() }()
	select {
	case <-reached:
		must(t, cmd.Process.Signal(signal))
	case err := <-exited:
		t.Fatalf("the launcher ended before it wrote %s: %v\n%s", part, err, &out)
	}
	return func() string {
		release()
		cmd.Process.Signal(syscall.SIGCONT)
		<-exited
		return out.String()
	}
}

func (f *s3Fixture) testKilledLauncher(t *testing.T) {
	for part, step := range map[string]string{"000004/rank": "2", "000004/manifest": "2", "model/config.json": "6"} {
		t.Run(filepath.Base(part), func(t *testing.T) {
			if part == "000004/rank" {
				testtier.Full(t) // testStaleLauncher takes over from a launcher that stopped at this object
			}
			f.setName(filepath.Base(part))
			f.signalLauncher(t, part, syscall.SIGKILL)()
			wantMatch(t, f.finish(t, Options{}), "resuming from step "+step)
		})
	}
}

func (f *s3Fixture) testStaleLauncher(t *testing.T) {
	for _, part := range []string{"000004/rank", "000004/manifest", "progress.csv", "model.safetensors"} {
		f.setName(filepath.Base(part))
		resume := f.signalLauncher(t, part, syscall.SIGSTOP)
		f.finish(t, Options{})
		before := f.listing(t)
		wantMatch(t, resume(), "lost its lock")
		if after := f.listing(t); after != before {
			t.Errorf("a launcher paused at %s changed\n%s\nto\n%s", part, before, after)
		}
	}
}

// s3Cluster has nodes that do not see the launcher's working directory.
type s3Cluster struct {
	*testCluster
	lastNode atomic.Pointer[launcher.Placement]
}

func (c *s3Cluster) PlaceNodes(ctx context.Context, r launcher.Request) ([]launcher.Placement, error) {
	if err := os.Remove(workingFiles("control.json")[0]); err != nil {
		return nil, err
	}
	all, err := c.testCluster.PlaceNodes(ctx, r)
	if err == nil {
		c.lastNode.Store(&all[len(all)-1])
	}
	return all, err
}

// testCluster reads its inputs from S3, and loses a node during a save.
func (f *s3Fixture) testCluster(t *testing.T) {
	settings := []string{"train.steps=6", "run.checkpoint.every=2", "train.weights=fresh", "run.failure.max_failures=1", "scaling.num_workers=4", "scaling.nodes=2"}
	f.want = mustTrain(t, testConfig(t, f.inputs, settings...))
	root := f.cfg.Run.StoragePath
	eachFile(t, newInputs(t), func(name, content string) {
		must(t, store.WriteFile(t.Context(), store.Join(root, name), []byte(content)))
	})
	c := &s3Cluster{testCluster: newTestCluster(t, append(settings, "run.storage_path="+root, "model="+root+"/model")...)}
	f.cfg, c.shared = c.cfg, true // PlaceNodes above removes the marker
	f.cfg.Data.Path = []string{root + "/src"}
	var killed atomic.Bool
	committed, commit := context.WithCancel(t.Context())
	defer commit()
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if isPut(r, "000004/"+checkpoint.ShardName(3)) && !killed.Swap(true) {
			<-committed.Done()
			(*c.lastNode.Load()).Kill()
			s3test.Outage(w, r, s3)
		}
		s3.ServeHTTP(w, r)
		if isPut(r, checkpoint.ManifestFile) {
			commit()
		}
	})
	wantMatch(t, f.finish(t, Options{Placer: c}), "restarting.*resuming from step 2 ")
	wantMatch(t, f.listing(t), "checkpoint_000004/manifest.json.*logs/rank")
}

// testCommitRetry drops the request or the response of a stopping run's only commit.
func (f *s3Fixture) testCommitRetry(t *testing.T) {
	for _, lost := range []string{"request", "response"} {
		f.setName(lost)
		var failed atomic.Bool
		f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
			if isPut(r, checkpoint.ManifestFile) && !failed.Swap(true) {
				if lost == "response" {
					s3.ServeHTTP(httptest.NewRecorder(), r)
				}
				s3test.Outage(w, r, s3)
			}
			s3.ServeHTTP(w, r)
		})
		interruptAt(t, f.cfg, 1)
		wantMatch(t, f.finish(t, Options{}), "resuming from step 1 ")
	}
}

// testEviction evicts an agent, and fails all commits until the restart.
func (f *s3Fixture) testEviction(t *testing.T) {
	f.cfg.Run.Failure.MaxFailures = 1
	f.cfg.Train.Steps = 1e6
	f.cfg.Run.Checkpoint.Every = "1h"
	var restarting atomic.Bool
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if isPut(r, checkpoint.ManifestFile) && !restarting.Load() {
			s3test.Outage(w, r, s3)
		}
		s3.ServeHTTP(w, r)
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	got, err := Train(ctx, f.cfg, Options{
		Stderr: onWarning(func(line string) { restarting.CompareAndSwap(false, strings.Contains(line, "restarting")) }),
		Reporter: onStep(func(step int) error {
			if restarting.Load() && ctx.Err() == nil {
				wantMatch(t, f.listing(t), "model/config.json")
				if left := workingFiles("model*"); len(left) > 0 {
					t.Errorf("the uploaded export remains in %v", left)
				}
				cancel()
			} else if step == 1 {
				rec, err := record.LoadRun(workingFiles(runFile)[0])
				if err != nil {
					return err
				}
				if agent, ok := rec.Attempts[0].Nodes[0].PID.Get(); ok {
					return syscall.Kill(agent, syscall.SIGUSR1)
				}
				return os.ErrProcessDone
			}
			return nil
		}),
	})
	wantError(t, err, exit.Interrupted, "canceled")
	if a := got.Record.Attempts; len(a) != 2 || a[1].ResumedStep != a[0].LastStep {
		t.Errorf("the restart did not resume from the eviction's checkpoint: %+v", a)
	}
}

// workingFiles matches pattern in the launcher's working directory.
func workingFiles(pattern string) []string {
	names, _ := filepath.Glob(filepath.Join(os.TempDir(), "gofsdp-run-*", "*", pattern))
	return names
}

func (f *s3Fixture) testTempCleaner(t *testing.T) {
	interruptAt(t, f.cfg, 1)
	must(t, store.WriteFile(t.Context(), f.uri+"/evidence/nccl.log", []byte("log")))
	f.finish(t, Options{Reporter: onStep(func(step int) error {
		if step == 6 {
			return os.Remove(workingFiles("config.yaml")[0])
		}
		return nil
	})})
	wantMatch(t, f.listing(t), "config.yaml.*logs/attempt-0/nccl.log")
	f.wantAbsent(t, "evidence/")
}
