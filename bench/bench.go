package bench

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// Settings configures the single-rank benchmark: the workload and the repetition counts.
type Settings struct {
	Model      string // model name for model.Resolve; its weights are not loaded
	Length     int    // tokens per sequence
	Sequences  int    // sequences per micro-batch
	Precisions []device.DType
	Recompute  fsdp.Recompute
	Threads    int // compute threads; 0 means all cores, or a GPU

	Short    bool
	Steps    int           // training steps to time
	Watched  int           // training steps and decoded tokens to profile per operation
	Rounds   int           // timings of each operation in isolation
	Readings int           // measurements of peak FLOP/s and memory bandwidth
	Reading  time.Duration // duration of one peak FLOP/s or bandwidth measurement
}

// Full returns the settings for real performance measurements.
func Full() Settings {
	return Settings{
		Model: "bench-98m", Length: 512, Sequences: 2, Precisions: []device.DType{device.F32, device.BF16}, Recompute: fsdp.RecomputeNone,
		Steps: 7, Watched: 3, Rounds: 5, Readings: 7, Reading: 50 * time.Millisecond,
	}
}

// Short returns smoke-test settings that run every measurement within seconds.
func Short() Settings {
	s := Full()
	s.Model, s.Length = "tiny", 128
	s.Short = true
	s.Steps = 3
	s.Watched = 2
	s.Rounds = 2
	s.Readings = 2
	s.Reading = 5 * time.Millisecond
	return s
}

// Open opens a CPU device with the given number of threads (0 means all cores), or a GPU,
// which ignores threads. The device must implement Limits.
type Open func(threads int) (device.Device, error)

// Run runs the single-rank benchmark and blocks until it finishes or ctx is done. It calls
// log with a progress line before each phase.
func Run(ctx context.Context, s Settings, open Open, log func(format string, args ...any)) (*Results, error) {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return nil, err
	}
	b := &bench{Settings: s, ctx: ctx, config: src.Config, open: open, log: log}
	for _, typ := range s.Precisions {
		if err := b.check(typ); err != nil {
			return nil, err
		}
	}
	r := NewResults(s.Short)
	if err := b.measureMachine(r); err != nil {
		return nil, err
	}
	for _, typ := range s.Precisions {
		w, err := b.workload(typ)
		if err != nil {
			return nil, err
		}
		r.Workloads = append(r.Workloads, *w)
	}
	return r, nil
}

// bench holds the state of one call to Run.
type bench struct {
	Settings
	ctx    context.Context
	config model.Config
	open   Open
	log    func(string, ...any)
}

// check rejects a workload that cannot be planned or does not fit in memory. It runs
// before any measurement.
func (b *bench) check(typ device.DType) error {
	if err := train.CheckRows(b.Sequences, b.Length); err != nil {
		return err
	}
	return b.withDevice(b.Threads, func(dev device.Device, _ Limits) error {
		plan, err := fsdp.NewPlan(b.options(typ, true))
		if err != nil {
			return err
		}
		if onGPU(dev.Info()) {
			err = plan.Limits(cuda.Runs)
		}
		return errors.Join(err, train.CheckMemory(plan, dev.Info(), 1))
	})
}

// withDevice opens a device, calls f with it and its Limits, and closes it.
func (b *bench) withDevice(threads int, f func(device.Device, Limits) error) error {
	dev, err := b.open(threads)
	if err != nil {
		return err
	}
	limits, err := LimitsOf(dev)
	if err == nil {
		err = f(dev, limits)
	}
	return errors.Join(err, dev.Close())
}

// measureMachine measures peak FLOP/s and bandwidth with one thread, all cores and the
// workload's thread count (once on a GPU), and records the workload's device in r.
func (b *bench) measureMachine(r *Results) error {
	done := map[int]bool{}
	for _, threads := range []int{1, 0, b.Threads} {
		err := b.withDevice(threads, func(dev device.Device, l Limits) error {
			info := dev.Info()
			if threads == b.Threads {
				r.Device = DeviceOf(info)
			}
			if done[info.Threads] {
				return nil
			}
			done[info.Threads] = true
			b.log("hardware limits, %s", computeLabel(onGPU(info), info.Threads))
			m, err := b.limits(info.Threads, l)
			r.Machine = append(r.Machine, m)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// computeLabel describes the compute resource in output: "a GPU" or "N threads".
func computeLabel(gpu bool, threads int) string {
	if gpu {
		return "a GPU"
	}
	return text.Count(threads, "thread")
}

func (b *bench) limits(threads int, l Limits) (Machine, error) {
	var f32, bf16, copies, triads []float64
	for range b.Readings {
		if err := b.ctx.Err(); err != nil {
			return Machine{}, err
		}
		f32, bf16 = append(f32, l.PeakFLOPS(device.F32, b.Reading)), append(bf16, l.PeakFLOPS(device.BF16, b.Reading))
		copies, triads = append(copies, l.CopyBandwidth(b.Reading)), append(triads, l.TriadBandwidth(b.Reading))
	}
	return Machine{Threads: threads, F32: SpreadOf(f32), BF16: SpreadOf(bf16), Copy: SpreadOf(copies), Triad: SpreadOf(triads)}, nil
}

// options returns the options of the training plan, which also supports decoding if decodes is set.
func (b *bench) options(typ device.DType, decodes bool) fsdp.Options {
	o := trainOptions(b.config, typ, b.Sequences, b.Length, b.Recompute)
	if decodes {
		o.Decoding = decode.SingleShape(b.Length)
	}
	return o
}

// trainOptions returns plan options for single-rank training with one micro-batch per
// step.
func trainOptions(c model.Config, typ device.DType, sequences, length int, r fsdp.Recompute) fsdp.Options {
	return fsdp.Options{
		Model: c, Type: typ, Train: true, Seqs: sequences, SeqLen: length, MicroBatches: 1, Recompute: r, Optimizer: defaultOptimizer,
	}
}

// defaultOptimizer holds typical AdamW hyperparameters.
var defaultOptimizer = fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8, WeightDecay: 0.1}

// workload measures training in one precision.
func (b *bench) workload(typ device.DType) (*Workload, error) {
	w := &Workload{
		Model: b.Model, Parameters: b.config.NumParams(), Sequences: b.Sequences, Length: b.Length,
		Precision: typ.String(), Recompute: string(b.Recompute), FLOPsPerToken: b.config.FLOPsPerToken(b.Length),
	}
	began := time.Now()
	err := b.withDevice(b.Threads, func(dev device.Device, l Limits) error {
		w.Startup.Device = time.Since(began).Seconds()
		w.Threads = dev.Info().Threads
		if err := b.steps(w, typ, dev, l); err != nil {
			return err
		}
		return b.operations(w, typ, dev, l)
	})
	return w, err
}

// steps times startup and full training steps, without per-operation profiling.
func (b *bench) steps(w *Workload, typ device.DType, dev device.Device, l Limits) (err error) {
	b.log("training steps in %s, %s", typ, computeLabel(onGPU(dev.Info()), w.Threads))
	e, err := b.engine(b.options(typ, false), dev, &w.Startup)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	w.ArenaBytes = e.Plan.Bytes()
	t := newTrainer(e)
	if w.Startup.FirstStep, err = t.step(); err != nil {
		return err
	}
	w.Step, err = measureSteps(b.ctx, t, gauge{l, typ, 2 * b.Reading}, w.Threads, b.Steps)
	return err
}

// engine creates an engine with newly initialized weights and records each startup phase's time in s.
func (b *bench) engine(o fsdp.Options, dev device.Device, s *Startup) (*fsdp.Engine, error) {
	last := time.Now()
	lap := func() float64 {
		now := time.Now()
		d := now.Sub(last)
		last = now
		return d.Seconds()
	}
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		return nil, err
	}
	if err := train.CheckMemory(plan, dev.Info(), 1); err != nil {
		return nil, err
	}
	s.Plan = lap()
	e, err := fsdp.NewEngine(plan, dev, fsdp.Comms{})
	if err != nil {
		return nil, err
	}
	s.Allocate = lap()
	if err := train.SetWeights(e, nil, 0); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	s.Weights = lap()
	s.Target = startupTarget(b.Model)
	if onGPU(dev.Info()) {
		s.Target = record.Unknown[float64]("targets are for CPUs")
	}
	return e, nil
}

// startupTarget returns the project's target for the model's maximum startup time, in
// seconds.
func startupTarget(name string) record.Value[float64] {
	switch name {
	case "tiny": // the quickstart model
		return record.Known(0.5)
	case "bench-98m":
		return record.Known(1.5)
	}
	return record.Unknown[float64]("no target is set for this model")
}

// operations profiles each operation inside training and decoding steps, then times it in isolation.
func (b *bench) operations(w *Workload, typ device.DType, dev device.Device, l Limits) (err error) {
	b.log("operations in %s, %s", typ, computeLabel(onGPU(dev.Info()), w.Threads))
	prof := &profiler{Device: dev, onOp: ignore}
	e, err := b.engine(b.options(typ, true), prof, new(Startup))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	t, g := newTrainer(e), gauge{l, typ, b.Reading / 2}
	step, decode := newCollection(InStep), newCollection(InDecode)
	if _, err := t.step(); err != nil {
		return err
	}
	var stepTimes, outside, decodeTimes []float64
	before := g.all()
	for range b.Watched {
		if err := b.ctx.Err(); err != nil {
			return err
		}
		prof.onOp = step.add
		s, err := t.step()
		if err != nil {
			return err
		}
		prof.onOp = ignore
		after := g.all()
		stepTimes, outside = append(stepTimes, s), append(outside, s-step.endRun(meanRates(before, after)))
		d, err := t.decode(func() { prof.onOp = decode.add })
		if err != nil {
			return err
		}
		prof.onOp = ignore
		before = g.all()
		decode.endRun(meanRates(after, before))
		decodeTimes = append(decodeTimes, d)
	}
	extra := extraOperations(step)
	if gpu, ok := dev.(*GPU); ok { // cuBLASLt may lack integer GEMMs
		extra.list = slices.DeleteFunc(extra.list, func(o *operation) bool { return gpu.Runs(o.op) != nil })
	}
	stream := dev.NewStream("bench")
	for _, c := range []*collection{step, decode, extra} {
		if err := measureAlone(b.ctx, dev, stream, e.Plan, c.list, g, b.Rounds); err != nil {
			return err
		}
	}
	w.Watched, w.Outside = SpreadOf(stepTimes), SpreadOf(outside)
	w.Kinds = step.kinds(w.Watched.Median)
	w.Operations = sortedResults(step, w.Watched.Median, before)
	w.Operations = append(w.Operations, sortedResults(decode, SpreadOf(decodeTimes).Median, before)...)
	w.Operations = append(w.Operations, sortedResults(extra, 0, before)...)
	return nil
}

func ignore(device.Op, float64) {}
