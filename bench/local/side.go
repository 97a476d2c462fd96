package local

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
)

// side is gofsdp's part in a scenario.
type side struct {
	*scenario.Task
	file    string
	machine *Machine
}

// peakReading is how long peak FLOP/s is measured before and after a step.
const peakReading = 100 * time.Millisecond

// RunTask runs the scenario.Task in file and writes its sample.
func RunTask(ctx context.Context, file string, log io.Writer) error {
	task, err := scenario.ReadTask(file)
	if err != nil {
		return exit.User(err)
	}
	s := &side{Task: task, file: file}
	scaling := config.Scaling{
		Device:  cmp.Or(task.Device, backend.Auto),
		Workers: task.Work.Ranks,
		Threads: task.Work.Threads,
		ISA:     backend.Auto,
	}
	if s.machine, err = Select(scaling, log); err != nil {
		return err
	}
	sample := scenario.Sample{Format: scenario.TaskFormat}
	switch s.Work.Kind {
	case scenario.Steps:
		sample.Cases, err = s.steps(ctx)
	case scenario.Collectives:
		sample.Cases, err = s.collectives(ctx)
	case scenario.Operations:
		sample.Cases, err = s.operations(ctx)
	}
	if err != nil {
		return err
	}
	if sample.Versions, err = s.versions(); err != nil {
		return err
	}
	text, err := json.MarshalIndent(sample, "", "  ")
	if err != nil {
		return err
	}
	return exit.User(record.WriteFileAtomic(s.Out, append(text, '\n'), 0o644))
}

func (s *side) steps(ctx context.Context) ([]scenario.Case, error) {
	w, o := s.Work, s.Optimizer
	cases, err := s.cases()
	if err != nil {
		return nil, err
	}
	x := bench.StepSettings{
		Cases: cases, Model: w.Model, Length: w.Length, Sequences: w.Sequences, Precision: s.precision(), Threads: s.machine.Threads,
		Start: s.Start, Tokens: s.Tokens,
		Optimizer: fsdp.Optimizer{Beta1: o.Beta1, Beta2: o.Beta2, Eps: o.Eps, WeightDecay: o.WeightDecay}, LR: o.LR, Clip: o.Clip,
		Warm: w.Warm, Reading: peakReading,
	}
	x.Rounds, x.Steps = turns(len(x.Cases), w.Timed)
	if _, err := s.machine.check(x.Check); err != nil {
		return nil, exit.User(s.inFile(err))
	}
	reported, err := s.machine.launch(ctx, x.Meshes(), rankTask{Steps: &x})
	if err != nil {
		return nil, err
	}
	times, err := x.Times(reported)
	var list []scenario.Case
	for _, t := range times {
		c := scenario.Case{Name: t.Name, Seconds: t.Seconds, Limit: t.Limit(), Tokens: t.Tokens, FLOPs: t.FLOPs, Losses: t.Losses}
		if !slices.Contains(t.Memory, 0) {
			c.Peak = t.Memory
		}
		list = append(list, c)
	}
	return list, err
}

// cases returns the task's training cases with defaults applied.
func (s *side) cases() (list []bench.StepCase, err error) {
	for _, c := range s.Work.Cases {
		x := bench.StepCase{
			Name: c.Name, Strategy: fsdp.Strategy(c.Strategy), MicroBatches: max(c.MicroBatches, 1),
			Mesh: fsdp.Mesh{Across: 1, Within: c.Ranks}, Recompute: fsdp.Recompute(c.Recompute),
		}
		switch {
		case c.Mesh != "":
			if x.Mesh, err = fsdp.ParseMesh(c.Mesh); err != nil {
				return nil, err
			}
		case c.Ranks == 0:
			x.Mesh.Within = s.Work.Ranks
		}
		if x.Recompute == "" {
			x.Recompute = fsdp.RecomputeNone
		}
		list = append(list, x)
	}
	return list, nil
}

func (s *side) collectives(ctx context.Context) ([]scenario.Case, error) {
	w := s.Work
	x := bench.FullCollectives(bench.Meshes{{Across: 1, Within: w.Ranks}})
	x.Threads = s.machine.Threads
	x.Least = w.Timed
	x.Most = w.Timed
	x.Warm = w.Warm
	x.Sizes = nil
	x.AllToAll, x.Shift = false, false // bench/peers/collectives.py has none to compare with
	for _, mb := range w.Sizes {
		x.Sizes = append(x.Sizes, mb<<20)
	}
	if _, err := s.machine.check(x.Check); err != nil {
		return nil, exit.User(s.inFile(err))
	}
	reported, err := s.machine.launch(ctx, x.Meshes, rankTask{Collectives: &x})
	if err != nil {
		return nil, err
	}
	times, err := x.Times(reported)
	var list []scenario.Case
	for _, t := range times {
		c := scenario.Case{Name: t.Kind, Seconds: t.Seconds, Limit: t.Copy}
		if t.Bytes > 0 {
			c.Name = fmt.Sprintf("%s %d MB", t.Kind, t.Bytes>>20)
		}
		list = append(list, c)
	}
	return list, err
}

// operations measures each kind of operation inside training steps.
func (s *side) operations(ctx context.Context) ([]scenario.Case, error) {
	w, x := s.Work, bench.Full()
	x.Model = w.Model
	x.Length = w.Length
	x.Sequences = w.Sequences
	x.Precisions = []device.DType{s.precision()}
	x.Threads, x.Watched = w.Threads, w.Timed
	times, err := bench.Watch(ctx, x, w.Warm, s.machine.OpenDevice)
	if err != nil {
		return nil, exit.User(s.inFile(err))
	}
	var list []scenario.Case
	for _, t := range times {
		list = append(list, scenario.Case{Name: t.Name, Seconds: t.Seconds, Limit: t.Limit})
	}
	return list, nil
}

// turns splits the timed steps into interleaved rounds. It prefers two or three steps
// per round, because each round starts with warmup steps.
func turns(cases, timed int) (rounds, steps int) {
	if cases == 1 {
		return 1, timed
	}
	for _, steps := range []int{2, 3} {
		if timed%steps == 0 {
			return timed / steps, steps
		}
	}
	return timed, 1
}

func (s *side) precision() device.DType {
	if s.Work.Precision == "bf16" {
		return device.BF16
	}
	return device.F32
}

// inFile prefixes each error with the task's file name.
func (s *side) inFile(err error) error {
	var all []error
	for _, e := range exit.Split(err) {
		all = append(all, fmt.Errorf("%s: %w", s.file, e))
	}
	return errors.Join(all...)
}

// versions lists the software that produced the sample.
func (s *side) versions() (map[string]string, error) {
	info, err := s.machine.info()
	b := record.ThisBuild()
	version := "unknown"
	if v, ok := b.Version.Get(); ok {
		version = v
	}
	if c, ok := b.Commit.Get(); ok {
		version += " " + c
	}
	if m, ok := b.Modified.Get(); ok && m {
		version += " modified"
	}
	all := map[string]string{"gofsdp": version, "go": runtime.Version(), "isa": info.ISA}
	if g := s.machine.GPUs; g != nil {
		all["driver"] = backend.DriverName(g.Report)
		if s.Work.Ranks > 1 {
			all["nccl"] = g.Report.NCCL.Version
		}
	}
	return all, err
}
