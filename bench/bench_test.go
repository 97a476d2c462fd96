package bench

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// smallSettings returns a benchmark that the reference device finishes in about a second.
func smallSettings(t *testing.T) Settings {
	dir := t.TempDir()
	c := model.Config{
		Family: "qwen2", QKVBias: true, Vocab: 40, Hidden: 8, Layers: 2, Heads: 2, KVHeads: 1, HeadSize: 4, MLP: 12,
		MaxPositions: 64, NormEps: 1e-6, RopeTheta: 10000, Tied: true, InitStd: 0.02,
	}
	if err := os.WriteFile(filepath.Join(dir, "config.json"), c.JSON(), 0o644); err != nil {
		t.Fatal(err)
	}
	s := Short()
	s.Model = dir
	s.Length = 16
	s.Sequences = 2
	s.Reading = time.Microsecond
	return s
}

var testRates = rates{f32: 1e9, bf16: 2e9, bandwidth: 1e10}

func openFixedRate(int) (device.Device, error) {
	return fixedRateDevice{testdevice.NewReference(), testRates}, nil
}

// lowMemoryDevice reports 1 MiB of memory.
type lowMemoryDevice struct{ fixedRateDevice }

func (lowMemoryDevice) Info() device.Info { return device.Info{Memory: 1 << 20} }

// fixedTimeDevice reports minDuration for any work on the stream that times operations in isolation.
// With a real timer, each of them would be launched repeatedly to fill that time.
type fixedTimeDevice struct{ fixedRateDevice }

func (d fixedTimeDevice) NewStream(name string) device.Stream {
	s := d.fixedRateDevice.NewStream(name)
	if name == "bench" {
		return fixedTimeStream{s}
	}
	return s
}

type fixedTimeStream struct{ device.Stream }

func (s fixedTimeStream) Time(f func()) (time.Duration, error) {
	f()
	return minDuration, s.Sync()
}

func quiet(string, ...any) {}

func TestShortRunMeasuresEveryOperation(t *testing.T) {
	testtier.Long(t)
	hybrid := smallSettings(t)
	config := `{"model_type": "qwen3_5_moe_text", "vocab_size": 40, "hidden_size": 8, "num_hidden_layers": 2, "full_attention_interval": 2,
		"num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 8, "max_position_embeddings": 64,
		"num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 6, "shared_expert_intermediate_size": 6,
		"linear_num_key_heads": 1, "linear_num_value_heads": 2, "linear_key_head_dim": 4, "linear_value_head_dim": 4}`
	if err := os.WriteFile(filepath.Join(hybrid.Model, "config.json"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	// The recurrent operations and those of experts are measured only with a model that has them.
	seen := map[string]bool{}
	for _, s := range []Settings{smallSettings(t), hybrid} {
		checkShortRun(t, s, seen)
	}
	for _, precision := range hybrid.Precisions {
		for _, op := range device.Ops() {
			if !seen[precision.String()+" "+device.Name(op)] {
				t.Errorf("%s: %s is not measured", precision, device.Name(op))
			}
		}
	}
}

// checkShortRun adds the precision and name of each measured operation to seen.
func checkShortRun(t *testing.T, s Settings, seen map[string]bool) {
	r, err := Run(t.Context(), s, func(int) (device.Device, error) {
		return fixedTimeDevice{fixedRateDevice{testdevice.NewReference(), testRates}}, nil
	}, quiet)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Machine) != 1 || r.Machine[0].Threads != 1 || r.Machine[0].F32.Median != 1e9 ||
		r.Machine[0].Triad.Median != 5e9 || r.Machine[0].Copy.Count != s.Readings {
		t.Errorf("machine: %+v", r.Machine)
	}
	if len(r.Workloads) != 2 {
		t.Fatalf("%d workloads, want one per precision", len(r.Workloads))
	}
	for i, w := range r.Workloads {
		if want := s.Precisions[i].String(); w.Precision != want {
			t.Errorf("workload %d is in %s, want %s", i, w.Precision, want)
		}
		checkWorkload(t, s, &w, testRates.peak(s.Precisions[i]))
		for _, o := range w.Operations {
			seen[w.Precision+" "+o.Name] = true
		}
	}
}

func checkWorkload(t *testing.T, s Settings, w *Workload, peak float64) {
	t.Helper()
	if w.Step.Peak != (Spread{peak, peak, peak, s.Steps + 1}) || w.Step.Seconds.Count != s.Steps {
		t.Errorf("%s: %+v", w.Precision, w.Step)
	}
	if c := w.Step.Cores; c.Count != s.Steps || c.Low < 0 || c.High == 0 {
		t.Errorf("%s: on-CPU fraction: %+v", w.Precision, c)
	}
	if got, want := w.Step.Share.Median, w.Step.Tokens.Median*w.FLOPsPerToken/peak; !near(got, want) {
		t.Errorf("%s: MFU %v, want %v", w.Precision, got, want)
	}
	// For each step, MFU equals the on-CPU MFU times the on-CPU fraction.
	if st := w.Step; st.OnCores.High*st.Cores.High < st.Share.High*(1-1e-9) || st.OnCores.Low*st.Cores.Low > st.Share.Low*(1+1e-9) {
		t.Errorf("%s: MFU %+v is not on-CPU MFU %+v times on-CPU fraction %+v", w.Precision, st.Share, st.OnCores, st.Cores)
	}
	if w.Outside.Low < 0 || w.Outside.High >= w.Watched.High || w.Outside.Count != s.Watched {
		t.Errorf("%s: time outside operations %+v, step time %+v", w.Precision, w.Outside, w.Watched)
	}
	part := 0.0
	for _, o := range w.Operations {
		within := s.Watched
		if o.Program == InNone {
			within = 0
		}
		if o.Alone.Seconds.Count != s.Rounds || o.Alone.Share.Low <= 0 || o.Within.Seconds.Count != within {
			t.Errorf("%s: %s %s: measured %d times in isolation and %d in the program, want %d and %d",
				w.Precision, o.Name, o.Shape, o.Alone.Seconds.Count, o.Within.Seconds.Count, s.Rounds, within)
		}
		if o.Program == InStep {
			part += o.Part
		}
	}
	if !(part > 0) || math.IsInf(part, 0) { // how close the operations come to the full step time depends on machine load
		t.Errorf("%s: operations take a fraction %v of the step, want finite and positive", w.Precision, part)
	}
}

func TestRunReturnsErrorWhenContextIsCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	parts := 0
	_, err := Run(ctx, smallSettings(t), openFixedRate, func(string, ...any) {
		if parts++; parts == 2 {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) || parts != 2 {
		t.Errorf("after phase %d: got %v, want cancellation in phase 2", parts, err)
	}
}

func TestRunRejectsInvalidSettingsOrDeviceBeforeMeasuring(t *testing.T) {
	unknown := smallSettings(t)
	unknown.Model = "no-such-model-here"
	long := smallSettings(t)
	long.Length = 65
	many := smallSettings(t)
	many.Sequences = 1 << 40
	large := smallSettings(t)
	large.Sequences = 1 << 14
	broken := errors.New("no device")
	for name, c := range map[string]struct {
		s    Settings
		open Open
	}{
		"unknown model":                  {unknown, openFixedRate},
		"sequence exceeds max positions": {long, openFixedRate},
		"too many sequences":             {many, openFixedRate},
		"insufficient memory": {large, func(int) (device.Device, error) {
			return lowMemoryDevice{fixedRateDevice{testdevice.NewReference(), testRates}}, nil
		}},
		"device fails to open":              {smallSettings(t), func(int) (device.Device, error) { return nil, broken }},
		"device cannot measure peak FLOP/s": {smallSettings(t), func(int) (device.Device, error) { return testdevice.NewReference(), nil }},
	} {
		began := 0
		if _, err := Run(t.Context(), c.s, c.open, func(string, ...any) { began++ }); err == nil || began > 0 {
			t.Errorf("%s: got %v after %d phases, want an error before the first", name, err, began)
		}
	}
}

func TestFillOverwritesActivationsButNotWeights(t *testing.T) {
	b := &bench{Settings: smallSettings(t), config: mustResolve(t, smallSettings(t).Model), log: quiet}
	dev := testdevice.NewReference()
	defer dev.Close()
	var ops []device.Op
	w := &profiler{Device: dev, onOp: func(op device.Op, _ float64) { ops = append(ops, op) }}
	e, err := b.engine(b.options(device.F32, false), w, new(Startup))
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	if _, err := newTrainer(e).step(); err != nil {
		t.Fatal(err)
	}
	weight := func() []float32 {
		const name = "model.layers.0.mlp.down_proj.weight"
		_, n := e.Owned(name)
		w := make([]float32, n)
		if err := e.ReadOwned(name, 0, w); err != nil {
			t.Fatal(err)
		}
		return w
	}
	before := weight()
	filled := 0
	for _, op := range ops {
		if err := fill(e.Plan, op, fillHost, fillHostIndices); err != nil {
			t.Fatal(err)
		}
		if m, ok := op.(*device.MatMul); ok && m.A.F32()[0] == normals[0] {
			filled++
		}
	}
	if filled == 0 {
		t.Error("no GEMM reads filled activations")
	}
	if diff := cmp.Diff(before, weight()); diff != "" {
		t.Errorf("weights changed: %s", diff)
	}
}

func mustResolve(t *testing.T, name string) model.Config {
	src, err := model.Resolve(name)
	if err != nil {
		t.Fatal(err)
	}
	return src.Config
}

func TestStartupTimeTargetPerModel(t *testing.T) {
	for name, want := range map[string]float64{"tiny": 0.5, "bench-98m": 1.5} {
		if got, ok := startupTarget(name).Get(); !ok || got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
	if _, ok := startupTarget("qwen2.5-7b").Get(); ok {
		t.Error("qwen2.5-7b has a startup target, want none")
	}
}

// example returns Results with distinctive values in every field, for the golden files.
func example() *Results {
	sp := func(m float64) Spread { return Spread{m, m * 0.9, m * 1.2, 5} }
	return &Results{
		Format: Format, Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Host: record.Host{
			Name: record.Known("host"), Platform: "linux/amd64",
			OS: record.Known("Linux 1"), Kernel: record.Known("6.1"), CPU: record.Known("CPU X"),
			Cores: record.Unknown[int]("not told"), CPUs: 2, Memory: record.Known[int64](1 << 34),
		},
		Build:   record.Build{Version: record.Known("v1.0.0"), Commit: record.Known("abc"), Modified: record.Known(false), Go: "go1.26"},
		Device:  Device{Name: "CPU X", Kind: "cpu", ISA: "avx512", Threads: 2, Memory: 1 << 34, BF16Native: true},
		Short:   true,
		Machine: []Machine{{1, sp(100e9), sp(200e9), sp(10e9), sp(11e9)}, {2, sp(190e9), sp(390e9), sp(17e9), sp(18e9)}},
		Workloads: []Workload{{
			Model: "bench-98m", Parameters: 97745664, Sequences: 2, Length: 512, Precision: "f32",
			Recompute: "none", Threads: 2, FLOPsPerToken: 6.1e8, ArenaBytes: 3 << 30,
			Startup: Startup{0.001, 0.01, 0.02, 0.3, 5.5, record.Known(1.5)},
			Step:    Step{sp(4), sp(256), sp(190e9), sp(0.72), sp(0.8), sp(0.9)}, Watched: sp(4.1), Outside: sp(0.04),
			Kinds: []Kind{{"MatMul", 300, sp(3.2), 0.78, sp(0.9), 0.078}, {"AdamW", 14, sp(0.2), 0.05, sp(1.1), 0}},
			Operations: []Operation{
				{
					InStep, "MatMul", "M=1024 N=2048 K=768 TransB", "A f32, B f32, C f32", 24, 3221225472,
					17825792, ByCompute,
					Timing{sp(0.018), sp(0.94)},
					Timing{sp(0.019), sp(0.9)},
					0.11, 0.011,
				},
				{
					InDecode, "AttentionDecode", "Seqs=1", "Q f32", 12, 100, 1000, ByMemory,
					Timing{sp(0.00002), sp(0.5)},
					Timing{sp(0.00003), sp(0.4)},
					0.3, 0.18,
				},
				{InNone, "Copy", "N=64", "Src f32, Dst f32", 1, 0, 512, ByMemory, Timing{sp(0.000001), sp(1.3)}, Timing{}, 0, 0},
			},
		}, {Model: "own", Watched: sp(1), Startup: Startup{Target: record.Unknown[float64]("no target is set for this model")}}},
		Collectives: []Collective{
			{"barrier", 2, 1, 0, 0, sp(0.000001), Spread{}, Spread{}},
			{"all-gather", 2, 1, 1 << 20, 1 << 19, sp(0.0001), sp(0.00008), sp(0.8)},
			{"all-reduce", 2, 1, 256 << 20, 256 << 20, sp(0.04), sp(0.03), sp(0.75)},
			{"all-gather", 4, 1, 1 << 20, 3 << 18, sp(0.0003), sp(0.0001), sp(0.33)},
		},
		Ranks: &RankedWorkload{
			Model: "bench-98m", Parameters: 97745664, Sequences: 2, Length: 512,
			Precision: "f32", Recompute: "none", Threads: 1, FLOPsPerToken: 6.1e8,
			Steps: []RankedStep{
				{1, "1x1", "no_shard", 3 << 30, Step{sp(4), sp(256), sp(100e9), sp(0.8), sp(0.99), sp(0.81)}, sp(1), sp(1)},
				{2, "1x2", "full_shard", 2 << 30, Step{sp(4.2), sp(490), sp(190e9), sp(0.78), sp(0.98), sp(0.8)}, sp(1.9), sp(1.02)},
			},
		},
	}
}

var sameValues = cmp.AllowUnexported(record.Value[float64]{}, record.Value[string]{},
	record.Value[int]{}, record.Value[int64]{}, record.Value[bool]{})

// Stored results must stay readable: a format change increments Format and keeps the old
// golden file.
func TestResultsJSONMatchesGoldenFile(t *testing.T) {
	golden := filepath.Join("testdata", "results.v2.json")
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "results.json")
	if err := example().WriteFile(path); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("%s (-golden +written):\n%s", golden, diff)
	}
	var read Results
	if err := json.Unmarshal(want, &read); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(example(), &read, sameValues); diff != "" {
		t.Errorf("%s (-example +read):\n%s", golden, diff)
	}
}

// Format 1 had only single-rank results: no collectives and no multi-rank steps.
func TestResultsFormatV1IsStillReadable(t *testing.T) {
	golden := filepath.Join("testdata", "results.v1.json")
	text, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	var read Results
	if err := json.Unmarshal(text, &read); err != nil {
		t.Fatal(err)
	}
	want := example()
	want.Format = 1
	want.Collectives = nil
	want.Ranks = nil
	if diff := cmp.Diff(want, &read, sameValues); diff != "" {
		t.Errorf("%s (-example +read):\n%s", golden, diff)
	}
}
