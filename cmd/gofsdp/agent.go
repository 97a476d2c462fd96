package main

import (
	"os"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/runner"
)

type agentCommand struct {
	Join string `placeholder:"TOKEN" help:"Single-use token printed by gofsdp train --manual; also read from GOFSDP_JOIN."`
}

// Run runs a node's agent. The launcher prints why a run failed.
func (c *agentCommand) Run(a *app) error {
	self, err := os.Executable()
	if err == nil && c.Join != "" {
		err = os.Setenv(launcher.JoinVariable, c.Join)
	}
	if err != nil {
		return err
	}
	release, err := upload.Fetch(a.ctx)
	if err != nil {
		return err
	}
	code := runner.Agent(exit.HandleHangup(a.ctx), []string{self, "rank"})
	release()
	os.Exit(code)
	return nil
}

type rankCommand struct{}

// Run runs a rank for the agent that started this process.
func (rankCommand) Run(a *app) error {
	os.Exit(runner.Rank(exit.HandleHangup(a.ctx)))
	return nil
}
