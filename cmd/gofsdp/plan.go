package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
)

type planCommand struct {
	configured
	spread
	Hardware    string        `placeholder:"PROFILE" help:"Predict the speed of each strategy on this hardware: an instance type such as g6.12xlarge, a card such as h100-pcie, or a JSON file (scaling.hardware)."`
	Memory      string        `placeholder:"SIZE" help:"Memory of one GPU (for CPU training, of one node), such as 24GiB; defaults to the profile's or this machine's."`
	VolumeClaim string        `placeholder:"NAME" help:"Predict a RayJob whose results are on a PersistentVolumeClaim, as with this flag of deploy run."`
	Turns       int           `placeholder:"N" help:"Calls of the model that an agent's episode is assumed to make; the default is 4. A run records them as episodes/mean_calls."`
	TurnLatency time.Duration `placeholder:"DURATION" help:"Time that an agent's environment is assumed to take for each turn, such as 3s."`
	Verbose     bool          `help:"Also print the tables of memory, operations and collectives, and the assumed rates."`
	Ops         bool          `xor:"format" help:"Also list every operation, with its stream and dependencies; implies --verbose."`
	JSON        bool          `xor:"format" help:"Print the verdict and the predictions as JSON."`
}

// Run prints the plan, and fails if it does not fit or its data is invalid.
func (c *planCommand) Run(a *app) error {
	flags := c.assignments()
	if c.Hardware != "" {
		flags = append(flags, assignment{"--hardware", "scaling.hardware=" + c.Hardware})
	}
	cfg, _, err := c.load(a, flags...)
	if err != nil {
		return err
	}
	if cfg.Train.Infers() {
		return exit.User(errors.New("train.inference: plan describes training; gofsdp deploy generate and gofsdp deploy eval predict their jobs with --dry-run"))
	}
	var memory int64
	if c.Memory != "" {
		if memory, err = preflight.ParseSize(c.Memory); err != nil {
			return exit.User(fmt.Errorf("--memory: %w", err))
		}
	}
	defer predict.RelaxGC()() // also between the searches
	report, err := preflight.New(a.ctx, cfg, a.sources, memory, autoplan.Agent{Turns: c.Turns, Latency: c.TurnLatency}, a.say)
	if err != nil {
		return err
	}
	if c.VolumeClaim != "" {
		report.OnCluster(deploy.Options{VolumeClaim: c.VolumeClaim})
	}
	for _, warning := range []string{
		report.GatherWarning(),
		report.SpeedWarning(),
		report.LengthWarning(),
		report.SizeWarning(workload.DefaultSize(cfg.Scaling)),
		report.UnusedWarning(),
	} {
		if warning != "" {
			defer a.notef("warning: %s", warning)
		}
	}
	if c.JSON {
		return errors.Join(report.WriteJSON(a.out), report.Err(), report.CheckData(a.ctx))
	}
	err = report.Write(a.out, c.Verbose || c.Ops)
	if err == nil && c.Ops {
		err = report.WriteOperations(a.out)
	}
	return errors.Join(err, report.Err(), report.CheckData(a.ctx))
}
