package report

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gofsdp/gofsdp/internal/record"
)

// fixture is a synthetic run of two GPU nodes that shows all six claims. Tests change it
// and read it back through its files.
type fixture struct {
	record.Run
	deployment record.Deployment
	hosts      [2]record.Host
	software   [2]record.Software
	gpus       record.GPUs
	attempt    *record.Attempt // the last one

	config string
	steps  int
	rate   float64
	evals  map[int]string // "loss,bits per byte" by step
}

func newFixture() *fixture {
	f := &fixture{
		config: "data: {sequence_length: 1024}\ntrain:\n  batch: 8\n  lr: 0.001\n",
		steps:  40, rate: 1000, evals: map[int]string{10: "3.0,1.5", 40: "2.0,1.0"},
		deployment: record.Deployment{
			Scheduler: "ray", Requested: record.Request{Nodes: 2, Ranks: 4, Device: "cuda", Network: "efa"},
			Ray: record.Known(record.Ray{Version: record.Known("2.50.0")}),
		},
		gpus: record.GPUs{Devices: []record.GPU{{Name: "L4", Memory: 24 << 30}}, NCCL: record.LibraryFile{Version: record.Known("2.27.3")}},
	}
	f.Run = record.Run{
		Format: 1, Outcome: record.OutcomeOf(0, ""), Device: record.Known("cuda"), BinaryDigest: record.Known("sha256:b1"),
		Attempts: []record.Attempt{record.NewAttempt(0, 2, 2), record.NewAttempt(1, 2, 2)},
		Model:    record.Model{Family: record.Known("qwen2"), Parameters: record.Known[int64](1e9), Weights: "loaded", Revision: "r1"},
		Data:     record.Data{Fingerprint: record.Known("d1"), HeldOutTokens: record.Known[int64](5000)},
		Figures: record.Figures{
			TokensPerSecond: record.Known(1000.0), ShareOfPeak: record.Known(0.5), Transport: record.Known("efa"),
			HeldOutLoss: record.Known(2.0), BitsPerByte: record.Known(1.0), BaselineBitsPerByte: record.Known(3.0),
			EFABytesSent: record.Known[int64](1 << 30), EFABytesReceived: record.Known[int64](1 << 30),
		},
		Task: &record.Task{
			Examples: 100, MajorityBaseline: 0.1, Score: record.TaskScore{Accuracy: 0.8, Interval: [2]float64{0.71, 0.87}},
			Change: &record.TaskChange{Difference: 0.5, Interval: [2]float64{0.4, 0.6}},
		},
	}
	f.Attempts[0].Outcome, f.Attempts[0].LastStep = record.OutcomeOf(5, "rank 1 was killed"), 12
	f.attempt = &f.Attempts[1]
	f.attempt.Outcome, f.attempt.ResumedStep = f.Outcome, 10
	f.attempt.Phases = []record.Phase{{Name: "load", Seconds: 3}, {Name: "train", Seconds: 240}}
	for rank := range 4 {
		f.attempt.RankStats = append(f.attempt.RankStats, record.RankStats{
			Rank: rank, Node: rank / 2, StepSeconds: record.Known(8.0), ComputeSeconds: record.Known(5.0),
			GPUMemory: record.Memory{Planned: 20 << 30, Measured: record.Known[int64](19 << 30)},
		})
	}
	for i := range f.hosts {
		f.hosts[i].Name = record.Known(fmt.Sprint("worker-", i))
		f.software[i] = record.Software{Image: record.Image{Digest: record.Known("sha256:i1")}, Settings: map[string]string{}}
	}
	return f
}

// fail records a failure as the releases without cause codes did.
func (f *fixture) fail(code int, reason string) {
	f.Outcome = record.OutcomeOf(code, reason)
	f.Outcome.Cause = ""
	f.attempt.Outcome = f.Outcome
}

func (f *fixture) files(t testing.TB) fstest.MapFS {
	f.Deployment = record.Known(f.deployment)
	f.ConfigHash = record.Known(record.Hash([]byte(f.config)))
	f.attempt.LastStep = f.steps
	for i := range f.attempt.Nodes {
		n := &f.attempt.Nodes[i]
		n.Host = record.Known(f.hosts[i])
		n.Software = record.Known(f.software[i])
		n.GPUs = record.Known(f.gpus)
	}
	rec, err := json.MarshalIndent(f.Run, "", "  ")
	must(t, err)
	csv := []byte("step,loss,grad_norm,lr,tokens,tokens_per_second,time_total_s,eval_loss,eval_bits_per_byte\n")
	noise := rand.New(rand.NewPCG(1, 2)).Float64
	for step := 1; step <= f.steps; step++ {
		loss := 1.5 + 3/(1+5*float64(step)/float64(f.steps)) + noise()/4
		csv = fmt.Appendf(csv, "%d,%v,%v,%v,%d,%v,%v,,\n", step, loss, noise(), noise(), 8192*step, f.rate*(0.95+noise()/10), 8.1*float64(step))
		if eval, ok := f.evals[step]; ok {
			csv = fmt.Appendf(csv, "%d,,,,,,1,%s\n", step, eval)
		}
	}
	return fstest.MapFS{recordFile: {Data: rec}, configFile: {Data: []byte(f.config)}, metricsFile: {Data: csv}}
}

// reportWith returns the report of the fixture after the changes.
func reportWith(t testing.TB, changes ...func(*fixture)) *Report {
	f := newFixture()
	for _, change := range changes {
		change(f)
	}
	return reportOf(t, f.files(t))
}

func reportOf(t testing.TB, files fstest.MapFS) *Report {
	r, err := readRun(files.ReadFile, "run")
	must(t, err)
	return newReport(r)
}

func printed(t testing.TB, doc Document, format string) string {
	var out strings.Builder
	must(t, Print(&out, doc, format))
	return out.String()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantText(t testing.TB, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("missing %q in:\n%s", part, got)
		}
	}
}
