package main

import (
	"cmp"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/cluster/rayjob"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
)

// deployJobCommands are the subcommands of deploy that call Kubernetes.
type deployJobCommands struct {
	Run      deployRunCommand      `cmd:"" help:"Train as a RayJob: create it, follow it, fetch the results and delete the cluster. The same command attaches again."`
	Generate deployGenerateCommand `cmd:"" help:"Answer a dataset or a prompt as a RayJob, like deploy run. The replies arrive in the run directory."`
	Eval     deployEvalCommand     `cmd:"" help:"Evaluate a model as a RayJob, like deploy run."`
	Status   deployStatusCommand   `cmd:"" help:"Show a RayJob's state, why it waits, and what costs money."`
	Fetch    deployFetchCommand    `cmd:"" help:"Copy a RayJob's results to this machine."`
	Delete   deployDeleteCommand   `cmd:"" help:"Delete a RayJob and its cluster."`
	RBAC     deployRBACCommand     `cmd:"" name:"rbac" help:"Print the Kubernetes Role that these commands need."`
}

type kubeFlags struct {
	Kubeconfig string `group:"cluster" placeholder:"FILE" help:"Kubeconfig file (default: KUBECONFIG, or ~/.kube/config)."`
	Context    string `group:"cluster" placeholder:"NAME" help:"Kubeconfig context (default: the current one)."`
}

// fetchFlags has the fields of rayjob.FetchOptions.
type fetchFlags struct {
	Out         string `group:"storage" short:"o" default:"runs" placeholder:"DIR" help:"Local directory that receives the run directory (default: runs)."`
	Checkpoints bool   `group:"storage" help:"Also fetch the checkpoints."`
	Binary      string `group:"upload" placeholder:"FILE" help:"linux/amd64 build of gofsdp to run on the cluster (default: this program, or else gofsdp-linux-amd64 beside it)."`
}

type deployRunCommand struct {
	configured
	spread
	renderFlags
	kubeFlags
	fetchFlags
	Exclude []string `group:"upload" sep:"none" placeholder:"PATTERN" help:"Files below the config's inputs to leave out of the upload. Repeatable."`
	Include []string `group:"upload" sep:"none" placeholder:"PATH" help:"File or directory to upload besides the config's inputs, or a file to upload although it looks like a credential. Repeatable."`
	NoCheck bool     `group:"upload" help:"Do not check the model, the data and run.name from this machine first."`
	Retry   bool     `group:"failures" help:"Submit a failed job again on the cluster that was kept, where it resumes."`
	DryRun  bool     `group:"cluster" help:"Print the RayJob, and its upload and predicted time to standard error, without contacting the cluster."`
}

// Run exits with the run's exit code.
func (c *deployRunCommand) Run(a *app) error {
	c.Name = cmp.Or(c.Name, workload.JobName(c.File))
	if name, _ := c.inline(); name == quickstartName {
		c.File = storiesName // the pods have no Go
	}
	cfg, binding, err := c.load(a, c.assignments()...)
	if err != nil {
		return err
	}
	run := rayjob.Run
	if c.DryRun {
		run = rayjob.Preview
	}
	return run(a.ctx, rayjob.Request{
		Config: cfg, Binding: binding, Render: deploy.Options(c.renderFlags), Kubeconfig: c.Kubeconfig, Context: c.Context,
		FetchOptions: rayjob.FetchOptions(c.fetchFlags), Exclude: c.Exclude, Include: c.Include, NoCheck: c.NoCheck, Retry: c.Retry,
	}, a.out, a.err)
}

// rayJobFlags name an existing RayJob.
type rayJobFlags struct {
	Name      string `arg:"" help:"Name of the RayJob, or the config file that it is named after."`
	Namespace string `group:"cluster" short:"n" placeholder:"NAME" help:"Namespace (default: ray-train)."`
	kubeFlags
}

func (f rayJobFlags) target() rayjob.Target {
	if info, err := os.Stat(f.Name); err == nil && !info.IsDir() || filepath.Ext(f.Name) != "" || f.Name == quickstartName {
		f.Name = workload.JobName(f.Name)
	}
	return rayjob.Target{Name: f.Name, Namespace: f.Namespace, Kubeconfig: f.Kubeconfig, Context: f.Context}
}

type deployStatusCommand struct{ rayJobFlags }

// Run prints the status.
func (c *deployStatusCommand) Run(a *app) error { return rayjob.Status(a.ctx, c.target(), a.out) }

type deployFetchCommand struct {
	rayJobFlags
	fetchFlags
}

// Run fetches the results so far.
func (c *deployFetchCommand) Run(a *app) error {
	return rayjob.Fetch(a.ctx, c.target(), rayjob.FetchOptions(c.fetchFlags), a.out)
}

type deployDeleteCommand struct {
	rayJobFlags
	Force bool `group:"storage" help:"Delete it even if its results exist only on the head pod."`
}

// Run deletes the RayJob.
func (c *deployDeleteCommand) Run(a *app) error {
	return rayjob.Delete(a.ctx, c.target(), c.Force, a.out)
}

type deployRBACCommand struct{}

// Run prints the Role.
func (deployRBACCommand) Run(a *app) error {
	a.printf("%s", rayjob.Role)
	return nil
}

// serveResultsCommand is the Ray job that deploy fetch starts on the head.
type serveResultsCommand struct {
	Storage     string `required:"" help:"The run's storage path."`
	Name        string `required:"" help:"The run's name."`
	Job         string `help:"The Ray job of the run, for one with another name."`
	WorkDir     bool   `help:"Serve the launcher's working directory of a run on S3."`
	TokenDigest string `required:"" help:"SHA-256 of the client's token."`
}

// Run serves the run directory until the client is done.
func (c *serveResultsCommand) Run(a *app) error {
	dir := results.FindRun(c.Storage, c.Name, c.Job)
	if c.WorkDir {
		dir = results.FindWorkDir(os.TempDir(), c.Name, c.Job)
	}
	return results.Serve(a.ctx, "", dir, c.TokenDigest, a.out)
}

// receiveInputsCommand is the Ray job that deploy run starts on the head for a large upload.
type receiveInputsCommand struct {
	Dir         string `required:"" help:"The directory for the parts."`
	TokenDigest string `required:"" help:"SHA-256 of the client's token."`
}

// Run stores the parts until the client is done.
func (c *receiveInputsCommand) Run(a *app) error {
	return upload.Receive(a.ctx, "", c.Dir, c.TokenDigest, a.out)
}

// removeInputsCommand is upload.CleanupCommand.
type removeInputsCommand struct{}

// Run waits for the job's processes on this node to exit.
func (removeInputsCommand) Run() error { return upload.RemoveWhenUnused() }
