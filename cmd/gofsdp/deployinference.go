package main

import (
	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/infer"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/cluster/rayjob"
)

// inferenceJobFlags are the flags of deploy run that apply to a job without training steps.
type inferenceJobFlags struct {
	Cluster string `group:"config" placeholder:"FILE" help:"Replace the scaling and run sections that this file has."`
	spread
	renderFlags
	kubeFlags
	Out     string   `group:"storage" short:"o" default:"runs" placeholder:"DIR" help:"Local directory that receives the run directory (default: runs)."`
	Binary  string   `group:"upload" placeholder:"FILE" help:"linux/amd64 build of gofsdp to run on the cluster (default: this program, or else gofsdp-linux-amd64 beside it)."`
	Exclude []string `group:"upload" sep:"none" placeholder:"PATTERN" help:"Files below the config's inputs to leave out of the upload. Repeatable."`
	Include []string `group:"upload" sep:"none" placeholder:"PATH" help:"File or directory to upload besides the config's inputs, or a file to upload although it looks like a credential. Repeatable."`
	NoCheck bool     `group:"upload" help:"Do not check the model, the data and run.name from this machine first."`
	DryRun  bool     `group:"cluster" help:"Print the RayJob, and its upload and predicted time to standard error, without contacting the cluster."`
}

func (f inferenceJobFlags) deployment() infer.Deployment {
	return infer.Deployment{Cluster: f.Cluster, DryRun: f.DryRun, Request: rayjob.Request{
		Render: deploy.Options(f.renderFlags), Kubeconfig: f.Kubeconfig, Context: f.Context,
		FetchOptions: rayjob.FetchOptions{Out: f.Out, Binary: f.Binary}, Exclude: f.Exclude, Include: f.Include, NoCheck: f.NoCheck,
	}}
}

type deployGenerateCommand struct {
	Flags  infer.GenerateFlags `embed:"" group:"inference"`
	Tokens *int                `group:"inference" placeholder:"N" help:"Maximum number of new tokens; by default 128 for a single prompt, and 2048 with --input and with tools, whose results count too."`
	inferenceJobFlags
}

// Run exits with the job's exit code.
func (c *deployGenerateCommand) Run(a *app, k *kong.Context) error {
	return c.Flags.Deploy(a.console(), k, c.Tokens, c.deployment())
}

type deployEvalCommand struct {
	Flags infer.EvalFlags `embed:"" group:"inference"`
	inferenceJobFlags
}

// Run exits with the job's exit code.
func (c *deployEvalCommand) Run(a *app, k *kong.Context) error {
	return c.Flags.Deploy(a.console(), k, c.deployment())
}
