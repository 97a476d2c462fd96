//go:build sim && cgo && linux

package gpucheck_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/nccl"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files anew")

// config is the config.json of a model small enough to train almost instantly.
const config = `{"model_type": "qwen2", "vocab_size": 96, "hidden_size": 128, "num_hidden_layers": 2,
"num_attention_heads": 2, "num_key_value_heads": 1, "intermediate_size": 192, "max_position_embeddings": 64,
"rms_norm_eps": 1e-6, "rope_theta": 10000, "tie_word_embeddings": true, "initializer_range": 0.05}`

// minimalConfig is config with one narrow layer and one attention head, for tests that run a single part.
var minimalConfig = strings.NewReplacer(
	`"hidden_size": 128`, `"hidden_size": 64`, `"num_hidden_layers": 2`, `"num_hidden_layers": 1`,
	`"num_attention_heads": 2`, `"num_attention_heads": 1`, `"intermediate_size": 192`, `"intermediate_size": 64`,
).Replace(config)

// setUpFixtures creates the tools and model directories, and passes them to child processes in the environment.
func setUpFixtures(t *testing.T, modelConfig string) (tools, model string) {
	t.Helper()
	tools, model = t.TempDir(), t.TempDir()
	write := func(path, text string, mode os.FileMode) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(tools, "bench", "peers", "fsdp2.py"), "", 0o600)
	write(filepath.Join(model, "config.json"), modelConfig, 0o600)
	t.Setenv(modelVariable, model)
	t.Setenv("GOFSDP_TEST_TOOLS", tools)
	return tools, model
}

// This test runs every part in its own process and compares the report with the golden files, ignoring measured values.
func TestReportOnSimulatedGPUsMatchesGolden(t *testing.T) {
	tools, model := setUpFixtures(t, config)
	m, end, err := simulate(2, tools)
	if err != nil {
		t.Fatal(err)
	}
	if err := end(); err != nil {
		t.Fatal(err)
	}
	s := small(model)
	r := &gpucheck.Runner{
		Command: []string{m.Gofsdp, "gpu-check", "part"}, Report: m.Report, Simulated: true,
		Log: io.Discard, Say: func(format string, args ...any) { t.Logf(format, args...) },
	}
	result, err := r.Run(t.Context(), s, gpucheck.Parts(s))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range result.Parts {
		want := gpucheck.OK
		if p.Name == "witness" || p.Name == "mesh" || p.Name == "engine-2x2" || p.Name == "engine-ring" {
			want = gpucheck.NotRun
		}
		if p.State != want {
			t.Errorf("%s: %s, want %s: %s", p.Name, p.State, want, p.Reason)
		}
	}
	if result.Err() != nil {
		t.Error(result.Err())
	}
	out := t.TempDir()
	if err := result.Write(out); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(out, "gpu-check.json"))
	if err != nil {
		t.Fatal(err)
	}
	var read gpucheck.Result
	if err := json.Unmarshal(text, &read); err != nil {
		t.Fatal(err)
	}
	normalize(&read)
	if err := read.Write(out); err != nil {
		t.Fatal(err)
	}
	compare := func(file string) {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(out, file))
		if err != nil {
			t.Fatal(err)
		}
		golden(t, file, strings.NewReplacer(model, "MODEL", tools, "TOOLS").Replace(string(text)))
	}
	compare("gpu-check.md")
	// All parts have the same JSON structure, so the golden file holds only a few.
	read.Parts = slices.DeleteFunc(read.Parts, func(p gpucheck.Outcome) bool {
		return !slices.Contains([]string{"loader", "graphs", "witness", "sustained"}, p.Name)
	})
	if err := read.Write(out); err != nil {
		t.Fatal(err)
	}
	compare("gpu-check.json")
}

// normalize removes what varies between runs and machines from a result. Every measured number becomes 1.
func normalize(r *gpucheck.Result) {
	r.Time = time.Time{}
	r.Host = record.Host{}
	r.Build = record.Build{}
	r.Seconds = 1
	for i := range r.Goals {
		r.Goals[i].Figure, r.Goals[i].Verdict = "", ""
	}
	for i := range r.Parts {
		p := &r.Parts[i]
		p.Seconds = 1
		for name := range p.Figures {
			p.Figures[name] = 1
		}
		p.Kernels = nil // their order depends on timings
		for k := range p.Tables {
			t := &p.Tables[k]
			if p.Name == "compiled" { // one row per kernel; keep only the first
				t.Rows, t.Note = t.Rows[:1], ""
			}
			for _, row := range t.Rows {
				for j, c := range t.Columns {
					_, number := row[j].(float64)
					if number && (c.Unit != gpucheck.Count || p.Name == "compiled" || p.Name == "kernels" && c.Name != "wrong") {
						row[j] = 1.0
					}
					if strings.Contains(c.Name, "loss") || strings.Contains(c.Name, "norm") {
						row[j] = "as it is"
					}
				}
			}
			if t.Columns[0].Name == "operation" && t.Columns[1].Name == "calls per step" { // the row order and the limit column depend on timings
				slices.SortFunc(t.Rows, func(a, b []any) int { return strings.Compare(a[0].(string), b[0].(string)) })
				for _, row := range t.Rows {
					row[6] = "as it is"
				}
			}
		}
	}
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("%s differs; if that is intended, update it with -rewrite:\n%s", path, diff)
	}
}

// run runs the named part in this process on two simulated GPUs, after applying change to the machine.
func run(t *testing.T, name string, change func(*gpucheck.Machine)) gpucheck.Outcome {
	t.Helper()
	return runOn(t, 2, name, change)
}

// runOn is like run, with the given number of simulated GPUs.
func runOn(t *testing.T, gpus int, name string, change func(*gpucheck.Machine)) gpucheck.Outcome {
	t.Helper()
	tools, model := setUpFixtures(t, minimalConfig)
	t.Setenv(faultVariable, "")
	m, end, err := simulate(gpus, tools)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := end(); err != nil {
			t.Error(err)
		}
	}()
	change(m)
	s := small(model)
	s.Rounds = 1 // TestReportOnSimulatedGPUsMatchesGolden alternates the variants
	parts := gpucheck.Parts(s)
	i := slices.IndexFunc(parts, func(p gpucheck.Part) bool { return p.Name == name })
	return parts[i].Run(t.Context(), m, s)
}

// Each case injects a fault into the component that one part checks, and expects that part to fail.
func TestInjectedFaultFailsItsPart(t *testing.T) {
	environment := func(fault string) func(*gpucheck.Machine) {
		return func(*gpucheck.Machine) {
			if err := os.Setenv(faultVariable, fault); err != nil { // run restores the variable
				t.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		name, part string
		change     func(*gpucheck.Machine)
		want       string // substring of the failure reason
	}{
		{"missing NCCL library", "loader", func(m *gpucheck.Machine) {
			m.Report.NCCL = cuda.Library{Name: "libnccl.so.2", Problem: "libnccl.so.2 was not found"}
		}, "NCCL: libnccl.so.2 was not found"},
		{"unusable GPU", "loader", func(m *gpucheck.Machine) {
			m.Report.Devices[1].Problem = "device 1 has no bf16"
		}, "device 1 has no bf16"},
		{"JIT compilation error", "compiled", func(m *gpucheck.Machine) {
			m.Open = func(cuda.Options) (device.Device, error) {
				return nil, errors.New("218: this PTX is not what the driver takes")
			}
		}, "this PTX is not what the driver takes"},
		{"GEMM output half zeroed", "gemm", tampered[*device.MatMul](func(o *device.MatMul) device.Op {
			n := o.C.Len / 2
			return &device.Fill{Dst: o.C.Slice(o.C.Len-n, n), N: int(n)}
		}), "times the rounding bound"},
		{"GEMM with the wrong bias", "gemm", tampered[*device.MatMul](func(o *device.MatMul) device.Op {
			if o.Bias.Absent() {
				return nil
			}
			wrong := *o
			wrong.Bias = o.A.Slice(8, int64(o.N))
			return &wrong
		}), ", bias in f32: the error against float64 is "},
		{"kernel launch error", "shares", rejecting[*device.SwiGLU], "SwiGLU is rejected"},
		{"wrong element after a list launch", "graphs", tampered[*device.ReduceSum](func(o *device.ReduceSum) device.Op {
			return &device.Fill{Dst: o.Dst.Slice(7, 1), N: 1, Value: 3}
		}), "element 7 is 3"},
		{"NCCL fails to load", "nccl", func(m *gpucheck.Machine) {
			m.NCCL = func() (*nccl.Library, error) { return nil, errors.New("no library: libnccl.so.2 was not found") }
		}, "libnccl.so.2 was not found"},
		{"corrupted collective result", "nccl-all", corruptCollectives, "element 3 of 1024 is 99"},
		{"RMSNorm output half zeroed", "engine", tampered[*device.AddRMSNorm](func(o *device.AddRMSNorm) device.Op {
			n := o.Out.Len / 2
			return &device.Fill{Dst: o.Out.Slice(n, n), N: int(n)}
		}), "step 1: the loss is "},
		{"weights zeroed only with CUDA graphs", "engine", zeroWeightsOnSecondOpen, ": with graphs the loss is "},
		{"weights zeroed on one rank", "engine-all", zeroWeightsOnSecondOpen, "step 2: the loss is "},
		{"unaccounted GPU allocation", "memory", leakOnSecondOpen, "the components add up to "},
		{"independent driver binding disagrees", "witness", func(m *gpucheck.Machine) {
			m.Simulated = false
			err := os.WriteFile(filepath.Join(m.Tools, "witness.test"), []byte("#!/bin/sh\necho the copies differ; exit 1\n"), 0o700)
			if err != nil {
				t.Fatal(err)
			}
		}, "witness.test: the copies differ\n"},
		{"GPU fails to open", "sustained", func(m *gpucheck.Machine) {
			m.Open = func(cuda.Options) (device.Device, error) { return nil, errors.New("out of memory") }
		}, "out of memory"},
		{"optimizer launch error", "training-tiny", rejecting[*device.AdamW], "AdamW is rejected"},
		{"PyTorch baseline crashes", "pytorch-tiny", environment("baseline crashes"), "the baseline crashed"},
		{"losses differ from PyTorch", "pytorch-tiny", environment("wrong losses"), "the loss of "},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := run(t, c.part, c.change)
			if o.State != gpucheck.Failed || !strings.Contains(o.Reason, c.want) {
				t.Errorf("%s: %s, want failed with reason %q:\n%s", c.part, o.State, c.want, o.Reason)
			}
		})
	}
}

func TestPartWithMissingPrerequisiteIsNotRun(t *testing.T) {
	for _, c := range []struct {
		name, part string
		change     func(*gpucheck.Machine)
		want       string
	}{
		{"one GPU", "nccl-all", func(m *gpucheck.Machine) { m.Report.Devices = m.Report.Devices[:1] }, "this machine has 1 GPU available"},
		{"MIG instances", "rates-links", func(m *gpucheck.Machine) { m.Report.Devices[1].PCI = m.Report.Devices[0].PCI }, "has 1 GPU available"},
		{"a block too large", "block-tiny", func(m *gpucheck.Machine) { m.Report.Devices[0].Memory = 1 << 20 }, "on 24 tokens needs"},
		{"caches too large", "decode-2", func(m *gpucheck.Machine) { m.Report.Devices[0].Memory = 1 << 10 }, "2 sequences of 3 tokens needs"},
		{"an encoder too large", "encoder", func(m *gpucheck.Machine) { m.Report.Devices[0].Memory = 1 << 10 }, "the vision encoder of tiny needs"},
		{"no witness.test binary", "witness", func(*gpucheck.Machine) {}, "witness.test.gz was not found"},
		{"no Python", "pytorch-tiny", func(m *gpucheck.Machine) { m.Pythons = nil }, "Python was not found"},
		{
			"no PyTorch",
			"pytorch-tiny",
			func(m *gpucheck.Machine) { m.Environment = []string{faultVariable + "=no torch"} },
			"No module named 'torch'",
		},
		{"too little memory", "pytorch-tiny", func(m *gpucheck.Machine) { m.Report.Devices[0].Memory = 1 << 20 }, "; the GPU has 1 MiB, and this check uses at most 60 %"},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := run(t, c.part, c.change)
			if o.State != gpucheck.NotRun || !strings.Contains(o.Reason, c.want) {
				t.Errorf("%s: %s, want not run with reason %q: %s", c.part, o.State, c.want, o.Reason)
			}
		})
	}
}

func TestOnlyLoaderPartRunsWithoutUsableGPU(t *testing.T) {
	started := filepath.Join(t.TempDir(), "started")
	r := &gpucheck.Runner{
		Command: []string{"sh", "-c", "echo $1 >> " + started, "sh"}, Log: io.Discard, Say: func(string, ...any) {},
		Report: cuda.Report{State: cuda.Unusable, Problem: "cuda: libcuda.so.1 is too old"},
	}
	s := gpucheck.Short()
	for _, names := range [][]string{nil, {"kernels", "nccl"}} {
		parts := gpucheck.Parts(s)
		if names != nil {
			var err error
			if parts, err = gpucheck.Choose(parts, names); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.RemoveAll(started); err != nil {
			t.Fatal(err)
		}
		result, err := r.Run(t.Context(), s, parts)
		if err != nil {
			t.Fatal(err)
		}
		if text, err := os.ReadFile(started); err != nil || string(text) != "loader\n" {
			t.Errorf("selecting %q started %q (%v), want only the loader", names, text, err)
		}
		for i, p := range result.Parts {
			want := gpucheck.NotRun
			if i == 0 {
				want = gpucheck.Failed // the stub command writes no result file
			}
			if p.State != want || p.State == gpucheck.NotRun && !strings.Contains(p.Reason, "no usable GPU") {
				t.Errorf("%s: %s: %s", p.Name, p.State, p.Reason)
			}
		}
		if err := result.Err(); err == nil || err.Error() != "failed: loader" {
			t.Error(err)
		}
	}
}

func TestCrashedPartLeavesNoChild(t *testing.T) {
	parts, err := gpucheck.Choose(gpucheck.Parts(small("")), []string{"graphs"})
	if err != nil {
		t.Fatal(err)
	}
	fifo := filepath.Join(t.TempDir(), "held")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	released := make(chan error, 1)
	go func() {
		_, err := os.ReadFile(fifo) // returns when the last writer has ended
		released <- err
	}()
	r := &gpucheck.Runner{
		Command: []string{"/bin/sh", "-c", `exec >"$0" 2>&1; sleep 120 & kill -KILL $$`, fifo},
		Log:     io.Discard, Say: func(string, ...any) {},
	}
	if _, err := r.Run(t.Context(), small(""), parts); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-released:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(time.Minute):
		t.Error("the part's child is still running")
	}
}

func TestCrashedPartFailsWithoutAffectingOthers(t *testing.T) {
	s := small("")
	parts, err := gpucheck.Choose(gpucheck.Parts(s), []string{"loader", "graphs"})
	if err != nil {
		t.Fatal(err)
	}
	r := &gpucheck.Runner{
		Command: []string{"/bin/sh", "-c", `test "$0" = graphs && { echo a fault >&2; kill -SEGV $$; }; echo '{"state":"ok"}' > "$1"`},
		Log:     io.Discard, Say: func(string, ...any) {},
	}
	result, err := r.Run(t.Context(), s, parts)
	if err != nil {
		t.Fatal(err)
	}
	if p := result.Parts[1]; p.State != gpucheck.Failed || !strings.Contains(p.Reason, "exited without a result (signal: segmentation fault") || !strings.Contains(p.Reason, "a fault") {
		t.Errorf("%s: %s", p.State, p.Reason)
	}
	if result.Parts[0].State != gpucheck.OK || result.Err() == nil || result.Err().Error() != "failed: graphs" {
		t.Errorf("%s, %v", result.Parts[0].State, result.Err())
	}
}

func TestNCCLDebugLogIsKeptWhenPartCrashes(t *testing.T) {
	for _, name := range []string{"NCCL_DEBUG", "NCCL_DEBUG_FILE", "NCCL_LAUNCH_ORDER_IMPLICIT"} {
		t.Setenv(name, "") // so that the test's cleanup restores the variable
		if err := os.Unsetenv(name); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("NCCL_DEBUG_SUBSYS", "ALL")
	parts, err := gpucheck.Choose(gpucheck.Parts(small("")), []string{"nccl"})
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	r := &gpucheck.Runner{
		Command: []string{"/bin/sh", "-c", `echo "$0: $NCCL_DEBUG $NCCL_DEBUG_SUBSYS $NCCL_LAUNCH_ORDER_IMPLICIT" > "$NCCL_DEBUG_FILE"; kill -SEGV $$`},
		Log:     &log, Say: func(string, ...any) {},
	}
	if _, err := r.Run(t.Context(), small(""), parts); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"nccl: INFO ALL 1\n", "nccl-all: INFO ALL 1\n"} {
		if strings.Count(log.String(), want) != 1 {
			t.Errorf("want %q exactly once in the log:\n%s", want, log.String())
		}
	}
}

// A part that exceeds its own timeout has failed. One that is cut off by the overall time limit counts as not run.
func TestHungPartIsKilledOnTimeout(t *testing.T) {
	for _, c := range []struct {
		overall bool // apply the limit to the whole check, not to the part
		want    gpucheck.State
		reason  string
	}{
		{false, gpucheck.Failed, "timed out after %v; last output: "},
		{true, gpucheck.NotRun, "%v was reached; repeat the check with --parts graphs"},
	} {
		const limit = time.Second / 4
		parts, err := gpucheck.Choose(gpucheck.Parts(small("")), []string{"graphs"})
		if err != nil {
			t.Fatal(err)
		}
		r := &gpucheck.Runner{
			Command: []string{"/bin/sh", "-c", "sleep 1000"},
			Log:     io.Discard, Say: func(string, ...any) {},
		}
		parts[0].Within = limit
		if c.overall {
			parts[0].Within, r.Within = time.Hour, limit
		}
		result, err := r.Run(t.Context(), small(""), parts)
		if err != nil {
			t.Fatal(err)
		}
		if p := result.Parts[0]; p.State != c.want || !strings.Contains(p.Reason, fmt.Sprintf(c.reason, limit)) {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
	}
}

func TestPartExitingWithoutResultReportsLastOutput(t *testing.T) {
	parts, err := gpucheck.Choose(gpucheck.Parts(small("")), []string{"graphs"})
	if err != nil {
		t.Fatal(err)
	}
	r := &gpucheck.Runner{Command: []string{"/bin/sh", "-c", "echo waiting"}, Log: io.Discard, Say: func(string, ...any) {}}
	result, err := r.Run(t.Context(), small(""), parts)
	if err != nil {
		t.Fatal(err)
	}
	if p := result.Parts[0]; p.State != gpucheck.Failed || !strings.HasSuffix(p.Reason, "last output: waiting") {
		t.Errorf("%s: %s", p.State, p.Reason)
	}
}

func TestPartsAreChosenByName(t *testing.T) {
	all := gpucheck.Parts(gpucheck.Full())
	for names, want := range map[string]string{
		"nccl":             "nccl nccl-all",
		"training,kernels": "kernels training-0.5b training-1.5b",
		"pytorch-1.5b":     "pytorch-1.5b",
		"":                 "",
	} {
		chosen, err := gpucheck.Choose(all, slices.DeleteFunc(strings.Split(names, ","), func(s string) bool { return s == "" }))
		if err != nil {
			t.Error(err)
		}
		var got []string
		for _, p := range chosen {
			got = append(got, p.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v, want %s", names, got, want)
		}
	}
	if _, err := gpucheck.Choose(all, []string{"kernel"}); err == nil || !strings.Contains(err.Error(), `no part "kernel"; the parts are loader, compiled, kernels,`) {
		t.Error(err)
	}
}

func TestRunReturnsErrorOnCanceledContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r := &gpucheck.Runner{Command: []string{"/bin/true"}, Log: io.Discard, Say: func(string, ...any) {}}
	if _, err := r.Run(ctx, small(""), gpucheck.Parts(small(""))); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
