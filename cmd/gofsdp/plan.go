package main

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/planreport"
)

type planCommand struct {
	configured
	spread
	Memory string `placeholder:"SIZE" help:"Memory of one GPU (for CPU training, of one node), such as 24GiB; defaults to this machine's."`
	Ops    bool   `help:"Also list every operation, with its stream and dependencies."`
}

// Run prints the plan, and fails if it does not fit.
func (c *planCommand) Run(a *app) error {
	cfg, _, err := c.load(a, c.assignments()...)
	if err != nil {
		return err
	}
	var memory int64
	if c.Memory != "" {
		if memory, err = planreport.ParseSize(c.Memory); err != nil {
			return exit.User(fmt.Errorf("--memory: %w", err))
		}
	}
	report, err := planreport.New(a.ctx, cfg, memory, a.say)
	if err != nil {
		return err
	}
	return errors.Join(report.Write(a.out, c.Ops), report.Err())
}
