package runner

import (
	"io"
	"math"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestLargeExportsBypassLauncher(t *testing.T) {
	for _, c := range []struct {
		export, free int64 // GiB
		want         modelRoute
	}{
		{17, 60, modelRoute{room: true, tight: true}},
		{17, 20, modelRoute{direct: true, tight: true}},
		{136, 60, modelRoute{direct: true}},
		{136, 500, modelRoute{direct: true, room: true, tight: true}},
	} {
		s := spec{FreeBytes: c.free << 30, ReservedBytes: 8 << 30, MaxRelayedBytes: hardware.ExampleHeadRoom}
		if got := s.routeFor(c.export << 30); got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

// exportDirectly makes any model count as large, on a launcher with this much free space.
func exportDirectly(t *testing.T, free int64) {
	testHookOpenS3 = func(s *spec) {
		s.MaxRelayedBytes = 0
		s.FreeBytes = free
	}
	t.Cleanup(func() { testHookOpenS3 = func(*spec) {} })
}

// failModelRequests drops the first requests with this method that send or complete the model's weights. It
// returns the number of parts that config.json has been sent in.
func (f *s3Fixture) failModelRequests(method string, count int32) *atomic.Int32 {
	var seen, configParts atomic.Int32
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if isPut(r, "/model/config.json") {
			configParts.Add(1)
		}
		if r.Method == method && strings.HasSuffix(r.URL.Path, "/model/model.safetensors") && r.URL.Query().Has("uploadId") && seen.Add(1) <= count {
			s3test.Outage(w, r, s3)
		}
		s3.ServeHTTP(w, r)
	})
	return &configParts
}

// testDirectExport replaces an interrupted run's model, and adds the task to its card.
func (f *s3Fixture) testDirectExport(t *testing.T) {
	exportDirectly(t, 0)
	f.cfg.Train.Task.Path = []string{filepath.Join(t.TempDir(), "task.jsonl")}
	writeFile(t, f.cfg.Train.Task.Path[0], `{"prompt": "the", "completion": "a", "choices": ["a", "b"]}`+"\n")
	local := f.cfg
	local.Run.StoragePath = t.TempDir()
	f.want = mustTrain(t, local)
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if found := workingFiles("*/*.safetensors"); found != nil {
			t.Errorf("the launcher's disk has %v", found)
		}
		s3.ServeHTTP(w, r)
	})
	interruptAt(t, f.cfg, 1)
	wantMatch(t, f.finish(t, Options{}), "straight to.*the weights are in "+f.uri+"/model")
	eachFile(t, filepath.Join(f.want.Dir, "model"), func(name, want string) {
		if got := readFile(t, f.uri, "model", name); got != want {
			t.Errorf("%s differs from that of a run in a directory:\n%.2000s\nwant\n%.2000s", name, got, want)
		}
	})
}

func (f *s3Fixture) testDirectExportOutage(t *testing.T) {
	f.cfg.Scaling.Workers = 2
	f.want = mustTrain(t, testConfig(t, f.inputs, "train.steps=6", "scaling.num_workers=2"))
	for _, method := range []string{http.MethodPut, http.MethodPost} {
		t.Run("retry"+method, func(t *testing.T) {
			f.setName("retry" + method)
			exportDirectly(t, 0)
			configParts := f.failModelRequests(method, 1)
			wantMatch(t, f.finish(t, Options{}), "the ranks keep it and retry for up to 1h0m0s")
			if n := configParts.Load(); n != 1 {
				t.Errorf("a transferred file was sent %d times", n)
			}
		})
		t.Run("head"+method, func(t *testing.T) {
			if method == http.MethodPut {
				testtier.Full(t) // the other cases have this failure and this fallback
			}
			f.setName("head" + method)
			exportDirectly(t, 1<<30)
			f.failModelRequests(method, 1)
			wantMatch(t, f.finish(t, Options{}), "writing the model to the launcher's disk")
		})
	}
}

// testDirectExportInParts fails within the embedding, while the peer still has units to gather.
func (f *s3Fixture) testDirectExportInParts(t *testing.T) {
	testtier.Full(t)
	exportDirectly(t, 0)
	inputs, storage := newInputs(t), f.cfg.Run.StoragePath
	writeFile(t, filepath.Join(inputs, "model", "config.json"), strings.Replace(testModel, "320", "320000", 1))
	f.cfg = testConfig(t, inputs, "train.steps=1", "data.holdout=0", "train.sample.tokens=1", "scaling.num_workers=2", "run.checkpoint.every=off")
	f.want = mustTrain(t, f.cfg)
	f.cfg.Run.StoragePath = storage
	var failed atomic.Bool
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/model.safetensors") && !failed.Swap(true) {
			f.wantAbsent(t, "(?m)^model/.*")
			s3test.Outage(w, r, s3)
		}
		s3.ServeHTTP(w, r)
	})
	out := f.finish(t, Options{})
	t.Log(out)
	wantMatch(t, out, "the ranks keep it")
}

// testDirectExportGivesUp also checks that the last step is saved, and that a RayJob's retry exports it.
func (f *s3Fixture) testDirectExportGivesUp(t *testing.T) {
	exportDirectly(t, 0)
	t.Setenv(provenance.ManifestVariable, "sha256:1")
	f.cfg.Run.Processes.StallTimeout = 100 * time.Millisecond // a single rank has no watchdog
	f.cfg.Run.Checkpoint.Final = "never"
	f.failModelRequests(http.MethodPost, math.MaxInt32)
	_, err := Train(t.Context(), f.cfg, Options{})
	wantError(t, err, exit.Failure, "the model was not uploaded in .* of retries")
	f.wantAbsent(t, "model/config.json")
	f.Intercept(nil)
	wantMatch(t, f.finish(t, Options{}), "resuming from step 6 ")
}

func (f *s3Fixture) testDirectMerge(t *testing.T) {
	exportDirectly(t, 1<<19)
	f.cfg.Train.LoRA.Rank = 2
	f.want = mustTrain(t, testConfig(t, f.inputs, "train.steps=6", "train.lora.rank=2"))
	wantMatch(t, f.finish(t, Options{}), "the adapter is in .*, and the merged weights are in")
	f.setName("outage")
	f.failModelRequests(http.MethodPost, 1)
	mustTrain(t, f.cfg)
	wantMatch(t, f.listing(t), "adapter/adapter_config.json")
	f.wantAbsent(t, "(?m)^model/.*")
}

// testGrowingReplies syncs after each of many appends.
func (f *s3Fixture) testGrowingReplies(t *testing.T) {
	const appends, size = 80, 32 << 10
	var sent atomic.Int64
	f.Intercept(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if isPut(r, inference.RepliesFile) {
			sent.Add(r.ContentLength)
		}
		s3.ServeHTTP(w, r)
	})
	opened, err := openS3(t.Context(), &spec{Config: f.cfg}, Options{Stdout: io.Discard}, t.Logf, func(error) {})
	must(t, err)
	s := opened.(*s3Run)
	s.stopSync()
	writeFile(t, filepath.Join(s.dir, runFile), "{}")
	for i := 1; i <= appends; i++ {
		writeFile(t, filepath.Join(s.dir, inference.RepliesFile), strings.Repeat("x", i*size))
		must(t, s.sync(t.Context()))
	}
	s.ending(t.Context())
	_, err = s.close(t.Context(), Result{Dir: s.dir}, nil)
	must(t, err)
	ratio := float64(sent.Load()) / (appends * size)
	t.Logf("uploaded %.1f times the file", ratio)
	if stored := len(readFile(t, f.uri, inference.RepliesFile)); stored != appends*size || ratio > repliesGrowth+2 {
		t.Errorf("S3 has %d of %d bytes, after uploads of %.1f times that", stored, appends*size, ratio)
	}
}
