package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/bench/local"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/infer"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

type benchCommand struct {
	Operations  operationsCommand   `cmd:"" default:"withargs" help:"Benchmark one rank's training step and each of its operations (the default)."`
	Collectives collectivesCommand  `cmd:"" help:"Benchmark collectives by size, over shared memory or NCCL."`
	Ranks       ranksCommand        `cmd:"" help:"Benchmark the training step by sharding strategy and number of ranks."`
	Cluster     benchClusterCommand `cmd:"" help:"Benchmark a Ray cluster: hardware profile, EFA against TCP, and PyTorch FSDP2."`
	Run         benchRunCommand     `cmd:"" help:"Run benchmark scenarios, such as gofsdp against PyTorch FSDP2."`
	Report      benchReportCommand  `cmd:"" help:"Render the results of bench run as tables and charts."`
	Compare     benchCompareCommand `cmd:"" help:"Test two sets of results for significant differences."`

	Side  benchSideCommand  `cmd:"" hidden:"" help:"Run one task of a scenario; started by bench run."`
	Agent benchAgentCommand `cmd:"" hidden:"" help:"Run a benchmark's node agent; started by bench."`
	Rank  benchRankCommand  `cmd:"" hidden:"" help:"Run one rank of a benchmark; started by its agent."`

	ClusterProcess benchClusterProcessCommand `cmd:"" hidden:"" help:"Run one process of bench cluster; started through Ray."`
}

type benchModel struct {
	Model      string `default:"bench-98m" help:"Model: a built-in shape, a directory with config.json, or a cached Hub name; --short uses tiny."`
	Seq        int    `default:"512" help:"Sequence length in tokens; --short uses 128."`
	MicroBatch int    `default:"2" help:"Sequences per micro-batch."`
	Recompute  string `default:"none" enum:"none,selective,block" help:"Activation checkpointing: none, selective or block."`
}

func (c *benchModel) checkSizes() error {
	if c.Seq < 1 || c.MicroBatch < 1 {
		return fmt.Errorf("--seq and --micro-batch must be at least 1")
	}
	return nil
}

type benchDevice struct {
	Device string `default:"auto" enum:"auto,cpu,cuda,sim" help:"Device: auto, cpu, cuda or sim (simulated GPUs)."`
}

type benchHardware struct {
	ISA string `name:"isa" default:"auto" enum:"auto,generic,avx2,avx512,avx512bf16" help:"Instruction set of the CPU kernels."`
	benchDevice
}

// machine selects the device, and rejects CPU-only flags if it is a GPU.
func (c *benchHardware) machine(a *app, ranks, threads, defaultThreads int) (*local.Machine, error) {
	m, err := local.Select(config.Scaling{Device: c.Device, Workers: ranks, Threads: threads, ISA: c.ISA}, a.err)
	if err != nil || m.GPUs == nil {
		return m, infer.FlagError(err)
	}
	if threads != defaultThreads {
		err = fmt.Errorf("--threads: %d is for CPUs only; remove it or use --device cpu", threads)
	}
	if c.ISA != backend.Auto {
		err = errors.Join(err, fmt.Errorf("--isa: %s is for CPUs only; remove it or use --device cpu", c.ISA))
	}
	return m, exit.User(err)
}

type benchOutput struct {
	Short bool   `help:"Run a quick smoke test instead of a full measurement."`
	JSON  string `name:"json" placeholder:"FILE" help:"Write all results to this file, which must not exist."`
}

// checkOutput rejects an unusable --json path before the benchmark starts.
func (c *benchOutput) checkOutput() error {
	if c.JSON == "" {
		return nil
	}
	if _, err := os.Lstat(c.JSON); err == nil {
		return fmt.Errorf("%s exists already; name another file with --json", c.JSON)
	}
	if dir, err := os.Stat(filepath.Dir(c.JSON)); err != nil || !dir.IsDir() {
		return fmt.Errorf("--json: %s is not a directory; create it, or name another file", filepath.Dir(c.JSON))
	}
	return nil
}

// write prints the results and saves them if --json is set.
func (c *benchOutput) write(a *app, results *bench.Results) (err error) {
	if c.JSON != "" {
		err = exit.User(results.WriteFile(c.JSON))
	}
	return errors.Join(err, results.WriteTable(a.out))
}

type operationsCommand struct {
	benchModel
	Precision string `default:"both" enum:"f32,bf16,both" help:"Compute precision: f32, bf16 or both."`
	Threads   int    `default:"0" help:"CPU threads; 0 uses all cores."`
	benchHardware
	benchOutput
}

// Run benchmarks the operations.
func (c *operationsCommand) Run(a *app) error {
	if err := errors.Join(c.checkSizes(), c.checkOutput()); err != nil {
		return exit.User(err)
	}
	m, err := c.machine(a, 1, c.Threads, 0)
	if err != nil {
		return err
	}
	results, err := bench.Run(a.ctx, c.settings(), m.OpenDevice, a.say)
	if err != nil {
		return exit.User(err)
	}
	return c.write(a, results)
}

func (c *operationsCommand) settings() bench.Settings {
	s := bench.Short()
	if !c.Short {
		s = bench.Full()
		s.Model, s.Length, s.Sequences = c.Model, c.Seq, c.MicroBatch
	}
	s.Threads, s.Recompute = c.Threads, fsdp.Recompute(c.Recompute)
	switch c.Precision {
	case "f32":
		s.Precisions = []device.DType{device.F32}
	case "bf16":
		s.Precisions = []device.DType{device.BF16}
	}
	return s
}

// say prints a progress line to standard error.
func (a *app) say(format string, args ...any) { a.notef(format, args...) }
