package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/runner"
)

type trainCommand struct {
	configured
	spread
	Trace  traceFlag `placeholder:"STEPS" help:"Write a Perfetto trace of these steps to trace.json: FIRST-LAST, or a count starting at step 3; without a value, 3-5 (run.trace)."`
	Resume string    `placeholder:"PATH" help:"Start from this checkpoint, or from the newest of this run directory (run.checkpoint.resume_from)."`
	Manual bool      `help:"Start no ranks here; print a gofsdp agent --join command for each node and wait for them."`
}

// Run trains on this machine, or on nodes that join by hand.
func (c *trainCommand) Run(a *app) error {
	// With SIGPIPE ignored, a closed pipe is a write error and the run still saves its files.
	signal.Ignore(syscall.SIGPIPE)
	a.ctx = exit.HandleHangup(a.ctx)
	flags := append(c.assignments(), c.Trace.assignments()...)
	if c.Resume != "" {
		flags = append(flags, assignment{"--resume", "run.checkpoint.resume_from=" + c.Resume})
	}
	cfg, binding, err := c.load(a, flags...)
	if err != nil {
		return err
	}
	if warning := backend.DuplicateRunWarning(os.Getenv); warning != "" && cfg.Run.Name == "" {
		return exit.User(errors.New(warning + "; for separate runs, give each its own run.name"))
	} else if warning != "" {
		a.notef("warning: %s", warning)
	}
	o := runner.Options{Name: runName(c.File), Binding: binding, Stdout: a.out, Stderr: a.err, Terminal: a.terminal}
	if c.Manual {
		o.Placer = launcher.Manual{}
	}
	result, err := runner.Train(a.ctx, *cfg, o)
	switch cause := exit.Cause(exit.Code(a.ctx, err), err); {
	case result.Record == nil || !result.Record.Resumable:
	case cause == exit.CauseReward &&
		(len(cfg.Train.GRPO.Tools) > 0 || cfg.Train.GRPO.EnvironmentFactory != "" || cfg.Train.GRPO.Episode != ""):
		a.printResume("to continue, fix the tool, environment or reward that failed, and run", result.Dir, cfg.Run.Name != "")
	case cause == exit.CauseReward:
		a.printResume("to continue, fix the reward function and run", result.Dir, cfg.Run.Name != "")
	case cause == exit.CauseInterrupted:
		a.printResume("to continue, run", result.Dir, cfg.Run.Name != "")
	}
	return err
}

// printResume prints the command that continues the run in dir, if that has a checkpoint.
func (a *app) printResume(intro, dir string, named bool) {
	if saved, _ := checkpoint.List(context.WithoutCancel(a.ctx), dir); len(saved) == 0 {
		return
	}
	words := append([]string{os.Args[0]}, a.args...)
	if !named {
		words = append(words, "--set", "run.name="+filepath.Base(dir))
	}
	a.printf("%s:\n%s\n", intro, text.ShellJoin(words...))
}

// runName returns the prefix of a configuration's numbered runs; "" means the default.
func runName(file string) string {
	if strings.HasPrefix(file, "env:") {
		return ""
	}
	base := filepath.Base(file)
	return strings.TrimSuffix(base, filepath.Ext(base))
}
