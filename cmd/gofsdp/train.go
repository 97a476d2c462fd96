package main

import (
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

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
	flags := append(c.assignments(), c.Trace.assignments()...)
	if c.Resume != "" {
		flags = append(flags, assignment{"--resume", "run.checkpoint.resume_from=" + c.Resume})
	}
	cfg, binding, err := c.load(a, flags...)
	if err != nil {
		return err
	}
	o := runner.Options{Name: runName(c.File), Binding: binding, Stdout: a.out, Stderr: a.err, Terminal: a.terminal}
	if c.Manual {
		o.Placer = launcher.Manual{}
	}
	_, err = runner.Train(a.ctx, *cfg, o)
	return err
}

// runName returns the prefix of a configuration's numbered runs; "" means the default.
func runName(file string) string {
	if strings.HasPrefix(file, "env:") {
		return ""
	}
	base := filepath.Base(file)
	return strings.TrimSuffix(base, filepath.Ext(base))
}
