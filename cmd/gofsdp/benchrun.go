package main

import (
	"os"
	"time"

	"github.com/gofsdp/gofsdp/bench/local"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/infer"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

type benchRunCommand struct {
	Scenarios []string      `arg:"" name:"scenario" placeholder:"FILE" help:"Scenario files, such as bench/scenarios/step-98m-f32.yaml."`
	Rounds    int           `default:"0" help:"Number of rounds, each of which runs every program once; 0 uses the scenario's."`
	Side      []string      `placeholder:"NAME" help:"Run only these of the scenario's sides (the programs under test)."`
	Out       string        `placeholder:"DIR" help:"Directory for results and logs; defaults to this machine's in bench/results. A run with fewer rounds or sides is saved only if this is set."`
	Within    time.Duration `default:"30m" help:"Timeout for one run of one program."`
	Verbose   bool          `help:"Also print the programs' output."`
	benchDevice
}

// Run runs the scenarios.
func (c *benchRunCommand) Run(a *app) error {
	suite := local.Suite{
		Files: c.Scenarios, Rounds: c.Rounds, Sides: c.Side, Device: c.Device, Timeout: c.Within, Out: c.Out, Verbose: c.Verbose,
		Command: append([]string{"gofsdp"}, os.Args[1:]...), Stdout: a.out, Stderr: a.err,
	}
	err := suite.Run(a.ctx)
	if exit.Code(a.ctx, err) == exit.Usage {
		return infer.FlagError(err)
	}
	return err
}

type benchSideCommand struct {
	Task string `required:"" placeholder:"FILE" help:"The task, as JSON."`
}

// Run runs the task.
func (c *benchSideCommand) Run(a *app) error { return local.RunTask(a.ctx, c.Task, a.err) }
