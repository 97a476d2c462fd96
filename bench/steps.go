package bench

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// StepCase is one training configuration to benchmark.
type StepCase struct {
	Name         string
	Mesh         fsdp.Mesh
	Strategy     fsdp.Strategy
	MicroBatches int // per rank and step
	Recompute    fsdp.Recompute
}

// StepSettings configures the multi-rank training benchmark. Each round runs every case
// once, and records real training losses.
type StepSettings struct {
	Cases     []StepCase
	Model     string // model name for model.Resolve; its weights are not loaded
	Start     string // directory of initial weights; empty means random initialization
	Length    int    // tokens per sequence
	Sequences int    // sequences per rank and micro-batch
	Precision device.DType
	Threads   int // compute threads per rank; ignored on GPUs

	// Tokens is a file of little-endian int32 rows of Length+1 tokens, one document per row.
	// Rows are consumed by step, then micro-batch, then rank, and wrap around at the end of
	// the file. If Tokens is empty, random tokens are used.
	Tokens    string
	Optimizer fsdp.Optimizer
	LR        float64 // constant learning rate
	Clip      float64 // maximum gradient norm; 0 disables clipping

	Rounds  int           // each round runs every case once
	Warm    int           // untimed warmup steps per case and round
	Steps   int           // timed steps per case and round
	Reading time.Duration // duration of the peak FLOP/s measurement before and after each timed step
}

// Meshes returns the distinct meshes of the cases.
func (s *StepSettings) Meshes() (all Meshes) {
	for _, c := range s.Cases {
		if !slices.Contains(all, c.Mesh) {
			all = append(all, c.Mesh)
		}
	}
	return all
}

// options returns a rank's plan options, with the schedule that training uses by default.
func (s *StepSettings) options(c model.Config, x StepCase, rank int) fsdp.Options {
	o := trainOptions(c, s.Precision, s.Sequences, s.Length, x.Recompute)
	o.Mesh = x.Mesh
	o.Rank = rank
	o.Strategy = x.Strategy
	o.Prefetch = 1
	o.Optimizer = s.Optimizer
	o.MicroBatches, o.Overlap = x.MicroBatches, x.Mesh.Size() > 1
	return o
}

// Check returns all errors that keep a case from being planned or from fitting on the device that
// info describes. It replaces fsdp.AutoStrategy with the fastest predicted strategy.
func (s *StepSettings) Check(info device.Info) error {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return err
	}
	if err := train.CheckRows(s.Sequences, s.Length); err != nil {
		return err
	}
	var errs []error
	for i, c := range s.Cases {
		if c.Strategy == fsdp.AutoStrategy {
			if c.Strategy, err = fastestStrategy(s.options(src.Config, c, 0), info); err != nil {
				return fmt.Errorf("%s: %w", c.Name, err)
			}
			s.Cases[i] = c
		}
		plan, err := fsdp.NewPlan(s.options(src.Config, c, 0))
		switch {
		case err != nil:
		case onGPU(info): // GPU ranks do not share device memory
			err = errors.Join(train.CheckMemory(plan, info, 1), plan.Limits(cuda.Runs))
		default:
			err = train.CheckMemory(plan, info, c.Mesh.Size())
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.Name, err))
		}
	}
	_, err = s.rows(src.Config)
	errs = append(errs, err)
	if w, err := s.weights(src.Config); err != nil {
		errs = append(errs, err)
	} else if w != nil {
		errs = append(errs, w.Close())
	}
	return errors.Join(errs...)
}

// rows returns the training tokens: those of the Tokens file, or random ones.
func (s *StepSettings) rows(c model.Config) (rows, error) {
	if s.Tokens == "" {
		return randomRows(s.Sequences, s.Length, c.Vocab), nil
	}
	r, err := readRows(s.Tokens, s.Length, c.Vocab)
	if err != nil {
		err = fmt.Errorf("tokens: %w", err)
	}
	return r, err
}

// weights opens the initial weights in Start. It returns nil if Start is empty.
func (s *StepSettings) weights(c model.Config) (*hf.Weights, error) {
	if s.Start == "" {
		return nil, nil
	}
	w, err := hf.OpenWeights(s.Start, c)
	if err != nil {
		err = fmt.Errorf("start: %w", err)
	}
	return w, err
}

// Measure runs every case on this rank, once per round. Each run creates its own engine,
// because the engines of all cases would not fit in memory together.
func (s *StepSettings) Measure(ctx context.Context, m *Member) error {
	limits, err := LimitsOf(m.Device)
	if err != nil {
		return err
	}
	src, err := model.Resolve(s.Model)
	if err != nil {
		return err
	}
	rows, err := s.rows(src.Config)
	if err != nil {
		return err
	}
	meshes := s.Meshes()
	g := gauge{limits, s.Precision, s.Reading}
	for round := range s.Rounds {
		for i, c := range s.Cases {
			if err := m.Meet(ctx); err != nil {
				return err
			}
			if m.Rank >= c.Mesh.Size() {
				continue
			}
			if m.Rank == 0 {
				m.Log("round %d of %d: %s", round+1, s.Rounds, c.Name)
			}
			sample, err := s.runCase(m, src.Config, rows, c, meshes.comms(slices.Index(meshes, c.Mesh), m.Ends), g)
			if err != nil {
				return fmt.Errorf("%s: %w", c.Name, err)
			}
			sample.Case = i
			if round > 0 {
				sample.Losses = nil // later rounds repeat the first round's losses
			}
			if err := m.Report(*sample); err != nil {
				return err
			}
		}
	}
	return nil
}

// runCase times one case's steps for one round. All ranks measure peak FLOP/s at the same
// time, so that they contend for the machine as they do in training.
func (s *StepSettings) runCase(m *Member, config model.Config, r rows, c StepCase, comms fsdp.Comms, g gauge) (sample *Sample, err error) {
	memory, err := newMemoryTracker(m.Device)
	if err != nil {
		return nil, err
	}
	plan, err := fsdp.NewPlan(s.options(config, c, m.Rank))
	if err != nil {
		return nil, err
	}
	e, err := fsdp.NewEngine(plan, m.Device, comms)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	if err := s.setWeights(e); err != nil {
		return nil, err
	}
	t := newTrainerOn(e, r, c.MicroBatches, s.LR, s.Clip)
	barrier := func() error { _, err := e.Total(0); return err }
	// If there are fewer cores than threads, scale the rank's peak FLOP/s by its share of the cores.
	gpu, cores := onGPU(m.Device.Info()), 1.0
	if !gpu {
		cores = min(1, float64(runtime.NumCPU())/float64(c.Mesh.Size()*s.Threads))
	}
	peak := func() (float64, error) {
		if err := barrier(); err != nil {
			return 0, err
		}
		return cores * g.peaks(rates{}).peak(g.typ), nil
	}
	sample = &Sample{Bytes: plan.Bytes()}
	var before float64
	for i := range s.Warm + s.Steps {
		if i == s.Warm {
			if before, err = peak(); err != nil {
				return nil, err
			}
		}
		if i > 0 { // reset the memory peak, because measuring peak FLOP/s also allocates
			memory.begin()
		}
		if err := barrier(); err != nil {
			return nil, err
		}
		used := cpuSeconds()
		seconds, err := t.step()
		if err != nil {
			return nil, err
		}
		used = cpuSeconds() - used
		sample.Losses = append(sample.Losses, t.loss)
		if i == 0 {
			memory.begin()
		}
		if err := memory.end(); err != nil {
			return nil, err
		}
		if i < s.Warm {
			continue
		}
		after, err := peak()
		if err != nil {
			return nil, err
		}
		reading := Reading{Seconds: seconds, Limit: (before + after) / 2}
		if !gpu {
			reading.Cores = max(used, 1e-6) / float64(s.Threads) / seconds // a coarse CPU clock may report 0
		}
		sample.Readings = append(sample.Readings, reading)
		before = after
	}
	sample.Memory = memory.peak
	return sample, nil
}

// StepTimes holds the measurements of one case, combined over ranks. Slices have one entry
// per timed step unless noted otherwise.
type StepTimes struct {
	StepCase
	Tokens  int64     // tokens per step, over all ranks
	FLOPs   float64   // model FLOPs per step, excluding recomputation
	Seconds []float64 // step time on the slowest rank
	Peaks   []float64 // peak FLOP/s, summed over ranks
	Cores   []float64 // on-CPU fraction of the step, averaged over ranks; 0 on GPUs
	Losses  []float64 // loss of every step of the first round, including warmup
	Memory  []int64   // peak memory in bytes per rank (see Sample.Memory); 0 if unknown
	Arenas  int64     // bytes that rank 0's plan allocates
}

// setWeights loads the initial weights into e. It closes the files immediately, because
// mapped pages count toward the process's RSS.
func (s *StepSettings) setWeights(e *fsdp.Engine) error {
	w, err := s.weights(e.Plan.Model)
	if err != nil {
		return err
	}
	err = train.SetWeights(e, w, 0)
	if w != nil {
		err = errors.Join(err, w.Close())
	}
	return err
}

// Times combines the ranks' samples into timings per case. reported is indexed by rank.
func (s *StepSettings) Times(reported [][]Sample) ([]StepTimes, error) {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return nil, err
	}
	flops := src.Config.FLOPsPerToken(s.Length)
	var all []StepTimes
	for i, c := range s.Cases {
		byRank, err := readings(reported, c.Mesh.Size(), i, s.Rounds*s.Steps)
		if err != nil {
			return nil, err
		}
		t := StepTimes{
			StepCase: c,
			Tokens:   int64(s.Sequences * s.Length * c.MicroBatches * c.Mesh.Size()),
			Memory:   make([]int64, len(byRank)),
		}
		t.FLOPs = float64(t.Tokens) * flops
		for r := range byRank {
			for _, one := range reported[r] {
				if one.Case != i {
					continue
				}
				t.Memory[r] = max(t.Memory[r], one.Memory)
				if r == 0 && t.Losses == nil {
					t.Losses, t.Arenas = one.Losses, one.Bytes
				}
			}
		}
		t.add(byRank)
		all = append(all, t)
	}
	return all, nil
}

// add appends, for each step, the slowest rank's time, the summed peak FLOP/s and the mean on-CPU fraction.
func (t *StepTimes) add(byRank [][]Reading) {
	for i := range byRank[0] {
		var seconds, peak, cores float64
		for _, list := range byRank {
			seconds = max(seconds, list[i].Seconds)
		}
		for _, list := range byRank {
			peak += list[i].Limit
			cores += list[i].Cores * list[i].Seconds / seconds / float64(len(byRank))
		}
		t.Seconds = append(t.Seconds, seconds)
		t.Peaks = append(t.Peaks, peak)
		t.Cores = append(t.Cores, cores)
	}
}

// Limit returns the seconds that each timed step would take at the ranks' combined peak
// FLOP/s.
func (t *StepTimes) Limit() (list []float64) {
	for _, peak := range t.Peaks {
		list = append(list, t.FLOPs/peak)
	}
	return list
}

// step summarizes the timed steps: time, tokens/s, MFU and on-CPU fraction.
func (t *StepTimes) step() Step {
	var tokens, shares, cores, onCores []float64
	best := slices.Max(t.Peaks)
	for i, seconds := range t.Seconds {
		rate := t.FLOPs / seconds
		tokens, shares = append(tokens, float64(t.Tokens)/seconds), append(shares, rate/t.Peaks[i])
		if t.Cores[i] > 0 {
			cores, onCores = append(cores, t.Cores[i]), append(onCores, rate/t.Cores[i]/best)
		}
	}
	return Step{
		Seconds: SpreadOf(t.Seconds), Tokens: SpreadOf(tokens), Peak: SpreadOf(t.Peaks),
		Share: SpreadOf(shares), Cores: SpreadOf(cores), OnCores: SpreadOf(onCores),
	}
}
