package main

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/record"
)

type flightCommand struct {
	Directory string `arg:"" name:"run" help:"The run's directory."`
}

// Run prints where the ranks of a failed run stood.
func (c *flightCommand) Run(a *app) error {
	local, err := fetch.Dir(a.ctx, c.Directory, "{run.json,logs/flight-*}")
	if err != nil {
		return exit.User(err)
	}
	dir, err := record.Open(local)
	if err != nil {
		return exit.User(err)
	}
	flights, err := dir.ReadFlights()
	if err != nil {
		return exit.User(err)
	}
	if len(flights) == 0 {
		return exit.User(fmt.Errorf("%s has no flight recorder dump: ranks write one only when the run fails, and not if they or their agent are killed or suspended", c.Directory))
	}
	a.printf("%s", record.FlightReport(flights))
	return nil
}
