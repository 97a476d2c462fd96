package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

func storedRecord(t *testing.T, result Result) *record.Run {
	t.Helper()
	rec, err := record.At(result.Dir).ReadRun()
	must(t, err)
	return rec
}

func knownValue[T any](t *testing.T, v record.Value[T]) T {
	t.Helper()
	value, ok := v.Get()
	if !ok {
		t.Fatalf("%T is %v", value, v)
	}
	return value
}

func wantPhases(t *testing.T, a record.Attempt, want string) {
	t.Helper()
	var names []string
	for _, p := range a.Phases {
		names = append(names, p.Name)
		if p.Seconds <= 0 {
			t.Errorf("phase %s was not timed", p.Name)
		}
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("attempt %d has the phases %q, want %q", a.Number, got, want)
	}
}

func TestRecordDescribesClusterRun(t *testing.T) {
	testtier.Medium(t)
	t.Setenv("GOFSDP_IMAGE", "ray:1@sha256:aa")
	t.Setenv("GOFSDP_MANIFEST_DIGEST", "sha256:bb")
	t.Setenv("FI_PROVIDER", "efa")
	t.Setenv("NCCL_CONF_FILE", "nccl.conf")
	c := newTestCluster(t, "run.note=new image", "train.sample.prompts=[the]", "train.sample.tokens=4")
	for i, dir := range c.dirs {
		writeFile(t, filepath.Join(dir, "nccl.conf"), fmt.Sprint("NCCL_SOCKET_IFNAME=eth", i))
	}
	result, err := c.train(t)
	must(t, err)
	rec := storedRecord(t, result)
	d, a := knownValue(t, rec.Deployment), rec.Attempts[0]
	if d.Scheduler != "manual" || d.Requested.Ranks != 4 ||
		d.ManifestDigest != record.Known("sha256:bb") || d.Ray.Reason() != "not a Ray job" {
		t.Errorf("deployment %+v", d)
	}
	if rec.Note != "new image" || rec.BinaryDigest != record.Known(record.Hash([]byte(readFile(t, os.Args[0])))) {
		t.Errorf("note %q, binary %v", rec.Note, rec.BinaryDigest)
	}
	for i, node := range a.Nodes {
		s := knownValue(t, node.Software)
		if s.Image.Digest != record.Known("sha256:aa") || s.BinaryDigest != rec.BinaryDigest ||
			s.Settings["FI_PROVIDER"] != "efa" || s.Settings["NCCL_SOCKET_IFNAME"] != fmt.Sprint("eth", i) {
			t.Errorf("node %d: %+v", i, s)
		}
	}
	wantPhases(t, a, "place register prepare connect load train export evaluate")
	if len(a.PhaseTimes) != 8 || slices.ContainsFunc(a.PhaseTimes, func(p record.Phase) bool { return p.Seconds <= 0 }) {
		t.Errorf("phase times %v", a.PhaseTimes)
	}
	if a.LastStep != 3 || len(a.RankStats) != 4 || len(rec.Samples) != 1 || rec.Samples[0].Text == "" {
		t.Errorf("last step %d, %d ranks, samples %q", a.LastStep, len(a.RankStats), rec.Samples)
	}
	for i, s := range a.RankStats {
		if s.Rank != i || s.Node != i/2 || s.Steps != 3 || s.ComputeFLOPs <= 0 ||
			knownValue(t, s.ComputeSeconds) >= knownValue(t, s.StepSeconds) ||
			s.HostMemory.Planned == 0 || knownValue(t, s.HostMemory.Measured) == 0 {
			t.Errorf("rank %d: %+v", i, s)
		}
	}
}

func TestDigestsFollowTheirInputs(t *testing.T) {
	testtier.Medium(t)
	dir := newInputs(t)
	rows := filepath.Join(dir, "rows.jsonl")
	writeFile(t, rows, strings.Repeat(`{"a": "the cats and the old dogs run and run and run"}`+"\n", 16))
	train := func(model, template string) (*record.Run, string) {
		cfg := testConfig(t, dir, "data.include=[]")
		cfg.Model = filepath.Join(model, "model")
		cfg.Data.Path = []string{rows}
		cfg.Data.Template.Text = template
		if model != dir {
			cfg.Data.Tokenizer = "model"
		}
		result, err := Train(t.Context(), cfg, Options{})
		must(t, err)
		return storedRecord(t, result), result.Dir
	}
	fresh, first := train(dir, "{{ a }}")
	if got := fresh.Model.WeightsDigest.Reason(); got != "the weights are randomly initialized" {
		t.Errorf("fresh weights: %q", got)
	}
	base, second := train(first, "{{ a }}")
	weights, _ := train(second, "{{ a }}")
	template, _ := train(first, "{{ a }}.")
	if knownValue(t, weights.Model.WeightsDigest) == knownValue(t, base.Model.WeightsDigest) ||
		!reflect.DeepEqual(weights.Data, base.Data) {
		t.Errorf("other weights give %+v and %+v", weights.Model, weights.Data)
	}
	if knownValue(t, template.Data.TemplateDigest) == knownValue(t, base.Data.TemplateDigest) || template.Model != base.Model ||
		knownValue(t, template.Data.TokenizerDigest) != knownValue(t, base.Data.TokenizerDigest) {
		t.Errorf("another template gives %+v and %+v", template.Model, template.Data)
	}
}

type emptyCluster struct{}

func (emptyCluster) PlaceNodes(context.Context, launcher.Request) ([]launcher.Placement, error) {
	return nil, errors.New("no nodes")
}

// All failures use one run.name, which stays usable with other settings until training starts.
func TestFailedRunRecordsItsPhase(t *testing.T) {
	testtier.Medium(t)
	t.Setenv("CUDA_VISIBLE_DEVICES", "")
	c := newTestCluster(t, "scaling.num_workers=2")
	good := c.cfg
	for i, step := range []struct {
		phases string
		change func(*Options)
	}{
		{"place", func(o *Options) { o.Placer = emptyCluster{} }},
		{"place register", func(*Options) { c.cfg.Scaling.Device, c.cfg.Scaling.Threads = "cuda", 0 }},
		{"place register prepare", func(*Options) { c.cfg.Data.Path = []string{"absent"} }},
		{"place register prepare connect load train", func(*Options) { c.cfg.Train.LR = 1e30 }},
	} {
		o := Options{Placer: c}
		c.cfg = good
		step.change(&o)
		result, err := Train(t.Context(), c.cfg, o)
		rec := storedRecord(t, result)
		if rec.Outcome.State != record.Failed || len(rec.Attempts) != i+1 {
			t.Fatalf("%v: %+v after %d attempts", err, rec.Outcome, len(rec.Attempts))
		}
		knownValue(t, rec.Deployment)
		wantPhases(t, rec.Attempts[i], step.phases)
		if i > 0 {
			knownValue(t, rec.Attempts[i].Nodes[1].Software)
		}
	}
}

func TestRunDirectoryHasNoSecrets(t *testing.T) {
	testtier.Medium(t)
	const url = "https://user:planted-1@files.invalid/a?X-Amz-Signature=planted-2"
	for name, value := range map[string]string{
		"HF_TOKEN": "planted-3", "AWS_SECRET_ACCESS_KEY": "planted-4", "FI_AUTH_KEY": "planted", "UNRELATED": "planted-5", "NCCL_COLLECTOR": url,
	} {
		t.Setenv(name, value)
	}
	args := os.Args
	os.Args = []string{args[0], "--set=run.note=" + url}
	defer func() { os.Args = args }()
	for _, fail := range []bool{false, true} {
		c := newTestCluster(t, "scaling.num_workers=2", "run.checkpoint.every=1", "train.sample.prompts=[planted-3]", "train.sample.tokens=2")
		c.cfg.Run.Note, c.cfg.Data.Include = url+" planted-4", []string{"*.go", "planted-4"}
		if fail {
			c.cfg.Data.Path = []string{url}
		}
		result, err := c.train(t)
		if note := storedRecord(t, result).Note; (err != nil) != fail || note != "https://REDACTED@files.invalid/a?REDACTED REDACTED" {
			t.Errorf("note %q, error %v", note, err)
		}
		must(t, filepath.WalkDir(result.Dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() && strings.Contains(readFile(t, path), "planted") {
				t.Errorf("%s contains a secret", path)
			}
			return err
		}))
	}
}

func TestResumeWithNewNoteServesMetrics(t *testing.T) {
	testtier.Medium(t)
	cfg := testConfig(t, newInputs(t), "run.note=first", "train.eval_every=2")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, err := Train(ctx, cfg, Options{Reporter: onStep(func(int) error { cancel(); return nil })}); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	cfg.Run.Note, cfg.Run.Metrics.Listen = "second", taken.Addr().String()
	_, err = Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, `^run.metrics.listen: .*in use; choose another address`)

	result, page := trainAndScrape(t, cfg)
	rec := storedRecord(t, result)
	if rec.Note != "second" || rec.Attempts[0].LastStep != 1 || rec.Attempts[1].ResumedStep != 1 {
		t.Errorf("note %q, attempts %+v", rec.Note, rec.Attempts)
	}
	for _, want := range []string{
		`step{run="test"} 3`, `steps_total{run="test"} 2`, `tokens_total{run="test"} 128`, `restarts_total{run="test"} 1`,
		fmt.Sprint(`loss{run="test"} `, rec.Figures.Loss), `eval_loss{`, `phase{phase="train",`, `run_info{device="cpu",`, `rank_compute_seconds{rank="0",`,
	} {
		if !bytes.Contains(page, []byte("\ngofsdp_"+want)) {
			t.Errorf("no %s in:\n%s", want, page)
		}
	}
	if bytes.Contains(page, []byte("rewards")) {
		t.Errorf("a supervised run has rewards:\n%s", page)
	}
}

// trainAndScrape returns the Prometheus page at the last step, and lints it.
func trainAndScrape(t *testing.T, cfg config.Config) (_ Result, page []byte) {
	cfg.Run.Metrics.Listen = "127.0.0.1:0"
	var out bytes.Buffer
	result, err := Train(t.Context(), cfg, Options{Stdout: &out, Reporter: onStep(func(int) error {
		response, err := http.Get(regexp.MustCompile(`http://\S+`).FindString(out.String()))
		if err == nil {
			defer response.Body.Close()
			page, err = io.ReadAll(response.Body)
		}
		return err
	})})
	must(t, err)
	if problems, err := promlint.New(bytes.NewReader(page)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v, %v", problems, err)
	}
	return result, page
}
