package main

import (
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/runner"
)

type launchCommand struct {
	configured
	spread
	Address string `placeholder:"URL" help:"Ray dashboard as seen from inside the cluster (default: port 8265 of the head)."`
}

// Run trains on the Ray cluster that started this process.
func (c *launchCommand) Run(a *app) error {
	cfg, binding, err := c.load(a, c.assignments()...)
	if err != nil {
		return err
	}
	return submit.Launch(a.ctx, c.Address, cfg, runner.Options{Name: runName(c.File), Binding: binding, Stdout: a.out, Stderr: a.err})
}
