package initconfig

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// serveShards publishes a dataset whose rows grow from shard to shard as rows/, s3://rows and
// hf://datasets/demo/rows. It returns the number of requests for shards.
func serveShards(t *testing.T, shards int) *atomic.Int64 {
	for i := range shards {
		row := strings.Replace(chatRow, "?", fmt.Sprintf(" of %d%s?", i, strings.Repeat(" now", 30*i/shards)), 1)
		writeFile(t, fmt.Sprintf("rows/train-%04d.jsonl", i), repeatRow(row, 12))
	}
	writeFile(t, "rows/test.jsonl", repeatRow(chatRow, 6000)) // another split, which must not count
	hub, requests := new(hubtest.Hub), new(atomic.Int64)
	_, err := hub.AddDataset("demo/rows", "rows", "")
	must(t, err)
	serve := func(h http.Handler) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if filepath.Ext(r.URL.Path) == ".jsonl" {
				requests.Add(1)
			}
			h.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	t.Setenv("HF_ENDPOINT", serve(hub))
	t.Setenv("HF_HUB_OFFLINE", "0")
	for name, value := range s3test.Environment(serve(s3test.Dir("."))) {
		t.Setenv(name, value)
	}
	return requests
}

func TestInitPlanAndDisksShareASample(t *testing.T) {
	testtier.Long(t)
	const shards = 800
	enterTempDir(t)
	writeModel(t, "model", chatML)
	requests := serveShards(t, shards)
	ctx := context.WithValue(t.Context(), sample.LimitsKey{}, sample.Limits{Remote: 1 << 20, Local: 1 << 20, Sample: 192 << 10})
	for _, path := range []string{"rows", "s3://rows", "hf://datasets/demo/rows"} {
		requests.Store(0)
		c, err := New(ctx, Options{Model: "model", Data: []string{path}}, t.Logf)
		must(t, err)
		defer c.Close()
		fetched := requests.Load()
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", c.YAML())
		if cfg.Data.EmptyAnswers != "skip" {
			t.Errorf("%s: data.empty_answers is %s after a sample", path, cfg.Data.EmptyAnswers)
		}
		local := cfg
		local.Data.Path = []string{"rows"}
		steps, err := checkRun(t, local, 1) // no example is cut
		must(t, err)

		var examples, estimated int
		fmt.Sscanf(c.draft.Summary, "about %d examples, %d steps", &examples, &estimated)
		if math.Abs(float64(estimated)/float64(steps)-1) > 0.1 || math.Abs(float64(examples)/(12*shards)-1) > 0.1 || fetched > shards/2 {
			t.Errorf("%s: %s, after %d requests; the run has %d steps", path, c.draft.Summary, fetched, steps)
		}
		if notes := strings.Join(c.draft.Notes, "\n"); !strings.Contains(notes, "estimates") || !strings.Contains(notes, "margin") {
			t.Errorf("%s: the notes are %s", path, notes)
		}

		report, err := preflight.New(ctx, &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
		must(t, err)
		var out strings.Builder
		must(t, report.Write(&out, false))
		if !strings.Contains(out.String(), fmt.Sprintf("an estimated %d steps", estimated)) || !strings.Contains(out.String(), "from a sample") {
			t.Errorf("%s: init estimated %d steps, and plan printed:\n%s", path, estimated, &out)
		}

		sized := workload.AddTokenCache(ctx, &cfg, workload.LocalFiles(&cfg, deploy.Options{}, nil), fetch.S3Data(ctx, cfg.Data, nil))
		got, need := workload.SampledTokenCache(sized), autoplan.ReadVolume(t.Context(), local).Text.CacheBytes
		if got < need || 2*got > 3*need {
			t.Errorf("%s: %d bytes for a token cache of %d", path, got, need)
		}
		if again := requests.Load() - fetched; again > 0 {
			t.Errorf("%s: %d further requests after init", path, again)
		}
	}
}

func TestPlanWithoutAccessToTheBucketAssumesTheSteps(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
	}))
	defer server.Close()
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", []byte("model: ./model\ndata: {path: [s3://private/rows]}\nscaling: {hardware: g6.12xlarge}"))
	report, err := preflight.New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
	must(t, err)
	must(t, report.CheckData(t.Context()))
	var out strings.Builder
	must(t, report.Write(&out, false))
	if !strings.Contains(out.String(), "if it has 1000 steps; the data was not read") {
		t.Errorf("plan printed:\n%s", &out)
	}
}

func TestNF4FollowsTheNamedHardware(t *testing.T) {
	const h100 = "scaling.hardware=p5.48xlarge "
	for _, c := range []struct{ shape, set, reason string }{
		{"qwen2.5-72b", "", "fits eight 24 GB GPUs"},
		{"qwen2.5-72b", h100 + "scaling.num_workers=64", ""},
		{"qwen2.5-72b", h100, ""},
		{"qwen2.5-72b", h100 + "scaling.num_workers=2", "2 GPUs of p5.48xlarge"},
		{"qwen3-32b", "scaling.num_workers=4", "4 GPUs of g6.12xlarge"},
		{"qwen3-32b", "scaling.device=cpu scaling.num_workers=1", ""},
		{"qwen3.5-9b", "scaling.hardware=g6.xlarge", ""},
		{"qwen3.5-35b-a3b", h100, ""},
	} {
		got := valueChooser{draft: newDraft(Options{Set: strings.Fields(c.set)})}
		got.Model = &defaults.Model{}
		got.Model.Config, _ = model.Builtin(c.shape)
		got.chooseBase()
		if reason := got.reasons["train.lora.base"]; (got.cfg.Train.LoRA.Base == "nf4") != (c.reason != "") || !strings.Contains(reason, c.reason) {
			t.Errorf("%+v: base %s, because of %q", c, got.cfg.Train.LoRA.Base, reason)
		}
	}
}
