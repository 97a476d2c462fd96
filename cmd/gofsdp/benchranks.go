package main

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/bench/local"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// benchRanks are the flags of multi-rank benchmarks.
type benchRanks struct {
	Ranks   []int `default:"2" help:"Numbers of local ranks to benchmark, comma-separated."`
	Threads int   `default:"1" help:"CPU threads per rank."`
	benchHardware
}

func (c *benchRanks) checkRanks() (err error) {
	if len(c.Ranks) == 0 {
		err = errors.New("--ranks: missing value")
	}
	for i, n := range c.Ranks {
		switch {
		case n < 2 || n > backend.MaxHostRanks:
			err = errors.Join(err, fmt.Errorf("--ranks: %d is not between 2 and %d", n, backend.MaxHostRanks))
		case slices.Contains(c.Ranks[:i], n):
			err = errors.Join(err, fmt.Errorf("--ranks: %d is listed twice", n))
		}
	}
	if c.Threads < 1 {
		err = errors.Join(err, fmt.Errorf("--threads: %d, want at least 1", c.Threads))
	}
	return err
}

type collectivesCommand struct {
	benchRanks
	Sizes []int64 `default:"1,4,16,64,256" help:"Full tensor sizes in MiB; --short uses 1 and 4."`
	benchOutput
}

const maxTensorMB = 1 << 20

// Run benchmarks the collectives.
func (c *collectivesCommand) Run(a *app) error {
	err := errors.Join(c.checkOutput(), c.checkRanks())
	var sizes []int64
	for _, mb := range c.Sizes {
		if mb < 1 || mb > maxTensorMB {
			err = errors.Join(err, fmt.Errorf("--sizes: %d MB is not between 1 and %d", mb, maxTensorMB))
		}
		sizes = append(sizes, mb<<20)
	}
	if err != nil {
		return exit.User(err)
	}
	var meshes bench.Meshes
	for _, n := range c.Ranks {
		meshes = append(meshes, fsdp.Mesh{Across: 1, Within: n})
	}
	s := bench.ShortCollectives(meshes)
	if !c.Short {
		s = bench.FullCollectives(meshes)
		s.Sizes = sizes
	}
	m, err := c.machine(a, slices.Max(c.Ranks), c.Threads, 1)
	if err != nil {
		return err
	}
	results, err := m.Collectives(a.ctx, s)
	if err != nil {
		return err
	}
	return c.write(a, results)
}

type ranksCommand struct {
	benchModel
	Precision string `default:"f32" enum:"f32,bf16" help:"Compute precision: f32 or bf16."`
	benchRanks
	Rounds int `default:"5" help:"Number of rounds, each of which runs every case once; --short uses 2."`
	benchOutput
}

// Run benchmarks the strategies.
func (c *ranksCommand) Run(a *app) error {
	err := errors.Join(c.checkSizes(), c.checkOutput(), c.checkRanks())
	if c.Rounds < 1 {
		err = errors.Join(err, fmt.Errorf("--rounds: %d, want at least 1", c.Rounds))
	}
	if err != nil {
		return exit.User(err)
	}
	s, err := bench.ShortStrategies(fsdp.Recompute(c.Recompute), c.Ranks...)
	if !c.Short {
		s, err = bench.FullStrategies(fsdp.Recompute(c.Recompute), c.Ranks...)
		s.Model, s.Length, s.Sequences, s.Rounds = c.Model, c.Seq, c.MicroBatch, c.Rounds
	}
	if err != nil {
		return exit.User(err)
	}
	if c.Precision == "bf16" {
		s.Precision = device.BF16
	}
	m, err := c.machine(a, slices.Max(c.Ranks), c.Threads, 1)
	if err != nil {
		return err
	}
	results, err := m.Steps(a.ctx, s, c.Short)
	if err != nil {
		return err
	}
	return c.write(a, results)
}

type benchAgentCommand struct{}

// Run runs the agent process.
func (benchAgentCommand) Run(a *app) error { return exitChild(local.Agent(a.ctx)) }

type benchRankCommand struct{}

// Run runs a rank process.
func (benchRankCommand) Run(a *app) error { return exitChild(local.Rank(a.ctx)) }

// exitChild exits silently with a failure that the launcher has already received.
func exitChild(code int, err error) error {
	if code != 0 {
		os.Exit(code)
	}
	return err
}
