package main

import "github.com/gofsdp/gofsdp/internal/cluster/submit"

type jobCommand struct {
	Status jobStatusCommand `cmd:"" help:"Print a job's state: PENDING, RUNNING, SUCCEEDED, FAILED or STOPPED."`
	Logs   jobLogsCommand   `cmd:"" help:"Print a job's output."`
	Stop   jobStopCommand   `cmd:"" help:"Stop a job and wait for it to end."`
}

// jobFlags name a job on a cluster.
type jobFlags struct {
	ID string `arg:"" name:"id" help:"Ray submission ID, as printed by gofsdp submit."`
	rayAddress
}

func (f jobFlags) withJob(do func(submit.Job) error) error {
	client, err := submit.Connect(f.Address)
	if err != nil {
		return err
	}
	return do(submit.Job{Client: client, ID: f.ID})
}

type jobStatusCommand struct{ jobFlags }

func (c *jobStatusCommand) Run(a *app) error {
	return c.withJob(func(j submit.Job) error { return j.Status(a.ctx, a.out) })
}

type jobLogsCommand struct {
	jobFlags
	Follow bool `short:"f" help:"Keep printing until the job ends, and exit with its exit code."`
}

func (c *jobLogsCommand) Run(a *app) error {
	return c.withJob(func(j submit.Job) error { return j.Logs(a.ctx, a.out, c.Follow) })
}

type jobStopCommand struct{ jobFlags }

func (c *jobStopCommand) Run(a *app) error {
	return c.withJob(func(j submit.Job) error { return j.Stop(a.ctx, a.out) })
}
