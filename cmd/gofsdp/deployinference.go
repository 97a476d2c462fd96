package main

import (
	"cmp"
	"path"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/rayjob"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/workload"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// inferenceJobFlags are the flags of deploy run that apply to a job without training steps.
type inferenceJobFlags struct {
	Cluster string `group:"config" placeholder:"FILE" help:"Replace the scaling and run sections with those in this file."`
	spread
	renderFlags
	kubeFlags
	Out     string   `group:"storage" short:"o" default:"runs" placeholder:"DIR" help:"Local directory that receives the run directory (default: runs)."`
	Binary  string   `group:"upload" placeholder:"FILE" help:"linux/amd64 build of gofsdp to run on the cluster (default: this program, or else gofsdp-linux-amd64 beside it)."`
	Exclude []string `group:"upload" sep:"none" placeholder:"PATTERN" help:"Files below the config's inputs to leave out of the upload. Repeatable."`
	NoCheck bool     `group:"upload" help:"Do not check the model, the data and run.name from this machine first."`
	DryRun  bool     `group:"cluster" help:"Print the RayJob, and its predicted time to standard error, without contacting the cluster."`
}

// run takes a job from its creation to its results. The RayJob is named after the command and its first input.
func (f inferenceJobFlags) run(a *app, k *kong.Context, command string, j inferenceJob) error {
	cfg, binding, err := j.config(a, k, f.Cluster, f.spread)
	if err != nil {
		return err
	}
	input := path.Base(j.inputs[0])
	if cfg.Data.Random() {
		input = "prompt"
	}
	f.Name = cmp.Or(f.Name, workload.JobName(command+"-"+input))
	r := rayjob.Request{
		Config: cfg, Binding: binding, Render: deploy.Options(f.renderFlags), Kubeconfig: f.Kubeconfig, Context: f.Context,
		FetchOptions: rayjob.FetchOptions{Out: f.Out, Binary: f.Binary}, Exclude: f.Exclude, NoCheck: f.NoCheck, Deliver: j.deliver,
	}
	if f.DryRun {
		err = rayjob.Preview(a.ctx, r, a.out, a.err)
	} else {
		err = rayjob.Run(a.ctx, r, j.output, a.err)
	}
	if exit.Code(a.ctx, err) == exit.Usage {
		return a.textError(err)
	}
	return err
}

type deployGenerateCommand struct {
	Flags  generateFlags `embed:"" group:"inference"`
	Tokens *int          `group:"inference" placeholder:"N" help:"Maximum number of new tokens; by default 128 for a single prompt, and 2048 with --input."`
	inferenceJobFlags
}

// Run exits with the job's exit code.
func (c *deployGenerateCommand) Run(a *app, k *kong.Context) error {
	if err := c.Flags.check(c.Tokens, true); err != nil {
		return exit.User(err)
	}
	j, err := c.Flags.job(a, c.Tokens)
	if err != nil {
		return err
	}
	if c.Flags.Input == nil {
		j.output = a.err // standard output has only the reply
	}
	return c.run(a, k, "generate", j)
}

type deployEvalCommand struct {
	Flags evalFlags `embed:"" group:"inference"`
	inferenceJobFlags
}

// Run exits with the job's exit code.
func (c *deployEvalCommand) Run(a *app, k *kong.Context) error {
	if err := c.Flags.check(); err != nil {
		return exit.User(err)
	}
	return c.run(a, k, "eval", c.Flags.job(a))
}
