package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
)

type deployCommand struct {
	deployJobCommands
	Render  deployRenderCommand  `cmd:"" help:"Print a KubeRay RayJob for kubectl apply -f -. The next steps go to standard error."`
	Lint    deployLintCommand    `cmd:"" help:"Check the RayJobs and RayClusters in a manifest."`
	Package deployPackageCommand `cmd:"" help:"Build the zip with the binary and data that a RayJob runs."`

	GPUCheck deployGPUCheckCommand `cmd:"" name:"gpu-check" help:"Run gpu-check on one worker as a RayJob, fetch an archive for a bug report, and delete the job."`
}

type deployRenderCommand struct {
	configured
	spread
	renderFlags
}

// renderFlags has the fields of deploy.Options.
type renderFlags struct {
	Name      string `group:"cluster" placeholder:"NAME" help:"Name of the RayJob (default: from the config's file name)."`
	Namespace string `group:"cluster" short:"n" placeholder:"NAME" help:"Namespace (default: ray-train)."`

	Package    string `group:"upload" placeholder:"URL" help:"Zip from gofsdp deploy package: an https://, s3:// or gcs:// URL, or its path on the volume. By default the RayJob waits for an upload from this machine."`
	BinaryPath string `group:"upload" placeholder:"PATH" help:"Path of the gofsdp binary on the volume, instead of --package."`
	Sidecar    bool   `group:"failures" help:"Submit from the head pod (SidecarMode), so that a lost head is retried. Needs KubeRay 1.5, and --package or --binary-path."`

	ActiveDeadline time.Duration `group:"failures" placeholder:"DURATION" help:"Fail the job after this time, such as 12h; each of KubeRay's retries gets it anew (default: no limit)."`

	Arguments []string `kong:"-"`
	Attended  bool     `kong:"-"`

	RayCluster string `group:"cluster" placeholder:"NAME" help:"Run on this existing RayCluster instead of creating one."`

	Image          string   `group:"container" placeholder:"IMAGE" help:"Container image, or a sha256: digest of the default one (default: AWS's ray:train-ml-cuda-v1.1.0)."`
	RayVersion     string   `group:"container" placeholder:"VERSION" help:"Ray version in the image (default: from its tag, or 2.58.0)."`
	ServiceAccount string   `group:"container" placeholder:"NAME" help:"Service account of the pods."`
	HFTokenSecret  string   `group:"container" name:"hf-token-secret" placeholder:"NAME" help:"Secret with the key HF_TOKEN, for gated models."`
	MLflowSecret   string   `group:"container" name:"mlflow-secret" placeholder:"NAME" help:"Secret whose MLFLOW_ keys become the head's environment, for run.mlflow."`
	Env            []string `group:"container" sep:"none" placeholder:"NAME=VALUE" help:"Environment variable for all pods. Repeatable. Credentials are rejected."`

	TokenAuth     bool     `group:"security" help:"Let KubeRay 1.5.1 or later manage Ray's token, without a proxy on the head; deploy run detects that."`
	NoTokenAuth   bool     `group:"security" help:"Require no token for Ray. Any pod that reaches the head can then run code with the job's credentials."`
	NetworkPolicy bool     `group:"security" help:"Add a NetworkPolicy that admits only the job's pods and the KubeRay operator."`
	AllowFrom     []string `group:"security" placeholder:"SOURCE" help:"CIDR or namespace that --network-policy also admits. Repeatable."`

	VolumeClaim string `group:"storage" placeholder:"NAME" help:"ReadWriteMany PersistentVolumeClaim for the results. The cluster is then deleted when the job ends."`
	MountPath   string `group:"storage" placeholder:"DIR" help:"Where the pods mount the claim (default: /fsx)."`
	KeepCluster bool   `group:"storage" help:"Keep the cluster after the job even with --volume-claim or s3:// storage."`
	Queue       string `group:"resources" placeholder:"NAME" help:"Kueue LocalQueue. Needs --package or --binary-path, and --volume-claim or s3:// storage."`

	ReleaseWorkers bool `group:"storage" help:"Delete the workers when the job ends or does not start, even if the head keeps the results. Needs KubeRay 1.6; deploy run detects that."`

	BackoffLimit *int32 `group:"failures" placeholder:"N" help:"Retries of a failed job on a new cluster (default: 2 with --package or --binary-path and durable storage)."`

	WorkerCPU          string `group:"resources" name:"worker-cpu" placeholder:"N" help:"CPUs per worker pod (default: its GPUs' share of the instance type, 10 per rank on g6.12xlarge; at least the threads of its CPU ranks)."`
	WorkerMemory       string `group:"resources" placeholder:"SIZE" help:"Memory per worker pod (default: its GPUs' share of the instance type, 40Gi per rank on g6.12xlarge)."`
	HeadDisk           string `group:"resources" placeholder:"SIZE" help:"Ephemeral storage that the head requests, or 0 (default: what the checkpoints and the exported model need)."`
	WorkerDisk         string `group:"resources" placeholder:"SIZE" help:"Ephemeral storage that each worker pod requests, or 0 (default: what downloads and token caches need)."`
	EFA                *int   `group:"resources" name:"efa" placeholder:"N" help:"EFA adapters per worker pod (default: its GPUs' share of the instance type on several nodes, otherwise 0)."`
	HeadNodeSelector   string `group:"resources" placeholder:"LABELS" help:"Node labels for the head, as KEY=VALUE,... or none (default: role=system)."`
	WorkerNodeSelector string `group:"resources" placeholder:"LABELS" help:"Node labels for the workers, or none (default for GPUs: role=gpu-worker)."`

	Tolerations []string `group:"resources" name:"toleration" placeholder:"TAINT" help:"Taint that all pods tolerate, as KEY[=VALUE][:EFFECT]. Repeatable."`

	Spot bool `group:"resources" help:"The workers may get Spot nodes: let Karpenter evict them, so that they save a checkpoint on a notice. Implied by a node selector for Spot."`
}

// Run prints the manifest, then warnings and instructions.
func (c *deployRenderCommand) Run(a *app, k *kong.Context) error {
	c.Name = cmp.Or(c.Name, workload.JobName(c.File))
	if name, _ := c.inline(); name == quickstartName {
		c.File = storiesName // the pods have no Go
	}
	c.Arguments = k.Args[slices.Index(k.Args, "render")+1:]
	cfg, binding, err := c.load(a, c.assignments()...)
	if err != nil {
		return err
	}
	m, err := workload.RenderOffline(progress.WithLog(a.ctx, a.notef), cfg, binding, deploy.Options(c.renderFlags))
	if err != nil {
		return exit.User(err)
	}
	a.printf("%s", m.YAML)
	for _, warning := range m.Warnings {
		fmt.Fprintf(a.err, "# Warning: %s.\n\n", strings.ReplaceAll(warning, "\n", "\n# "))
	}
	fmt.Fprint(a.err, m.Instructions)
	return nil
}

type deployLintCommand struct {
	File   string `arg:"" help:"YAML or JSON manifest, or - for standard input."`
	Config string `placeholder:"FILE" help:"Run config to check ranks, memory and storage against (default: the one embedded by deploy render)."`
	JSON   bool   `name:"json" help:"Print the report as JSON."`
}

// Run prints the report, and fails if it has errors.
func (c *deployLintCommand) Run(a *app) (err error) {
	var manifest []byte
	if c.File == "-" {
		c.File = "stdin"
		manifest, err = io.ReadAll(os.Stdin)
	} else {
		manifest, err = os.ReadFile(c.File)
	}
	if err != nil {
		return exit.User(err)
	}
	options := deploy.LintOptions{ParseConfig: workload.Parser(manifest)}
	if c.Config != "" {
		cfg, binding, err := configured{File: c.Config}.load(a)
		if err != nil {
			return err
		}
		w, err := workload.ForManifest(manifest, cfg, binding)
		if err != nil {
			return exit.User(err)
		}
		options.Workload = &w
	}
	report := deploy.Lint(manifest, options)
	if c.JSON {
		encoder := json.NewEncoder(a.out)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(report)
	} else {
		a.printf("%s", report.Text(c.File))
	}
	if n := report.Errors(); n > 0 {
		return exit.User(fmt.Errorf("%s has %s", c.File, text.Count(n, "error")))
	}
	return err
}

type deployPackageCommand struct {
	Config string `arg:"" optional:"" help:"Configuration file. The package then has only the files that its job reads."`
	changed
	WorkingDir string   `placeholder:"DIR" help:"Directory in which relative model and data paths resolve (with a config, by default this one). Without a config, all of it is included but hidden and git-ignored files and runs."`
	Exclude    []string `sep:"none" placeholder:"PATH" help:"File, directory or pattern such as '*.log', relative to --working-dir, to leave out. Repeatable."`
	Include    []string `sep:"none" placeholder:"PATH" help:"Further file or directory to include, relative to --working-dir, or a file to include although it looks like a credential. Repeatable."`
	Binary     string   `placeholder:"FILE" help:"linux/amd64 build of gofsdp to include (default: this program, or else gofsdp-linux-amd64 beside it)."`
	Out        string   `short:"o" xor:"destination" placeholder:"FILE" help:"Zip file to write (default: gofsdp-DIGEST.zip)."`
	Upload     string   `xor:"destination" placeholder:"URL" help:"Upload to this Ray dashboard instead of writing a file."`
	DryRun     bool     `help:"List the files, and write nothing."`
}

// Run prints the package's path or URI, and everything else to standard error.
func (c *deployPackageCommand) Run(a *app) error {
	files, err := c.selectFiles(a)
	if err != nil {
		return exit.User(err)
	}
	if c.DryRun {
		files.WriteList(a.out)
		return nil
	}
	if c.Upload == "" {
		path, err := workload.WritePackage(a.ctx, files, c.Out)
		if err != nil {
			return exit.User(err)
		}
		a.printf("%s\n", path)
		fmt.Fprintln(a.err, "copy it to a web server, S3 or the volume, then: gofsdp deploy render CONFIG --package URL")
		return nil
	}
	client, err := submit.Connect(c.Upload)
	if err != nil {
		return err
	}
	uri, err := submit.Upload(a.ctx, client, files, a.err)
	if err != nil {
		return err
	}
	a.printf("%s\n", uri)
	fmt.Fprintf(a.err, "Ray keeps it for 10 minutes; next: gofsdp deploy render CONFIG --ray-cluster NAME --package %s\n", uri)
	return nil
}

func (c *deployPackageCommand) selectFiles(a *app) (*bundle.Bundle, error) {
	o := bundle.Options{Binary: c.Binary, WorkingDir: c.WorkingDir, Exclude: c.Exclude, Include: c.Include}
	if c.Config == "" && (len(c.Set) > 0 || c.Cluster != "") {
		return nil, errors.New("--set and --cluster change a config; name its file, or leave them out")
	} else if c.Config == "" {
		return workload.NewPackage(o, c.Out, a.err)
	}
	cfg, _, err := configured{c.Config, c.changed}.load(a)
	if err != nil {
		return nil, err
	}
	o.WorkingDir = cmp.Or(o.WorkingDir, ".")
	files, err := workload.NewPackage(inputs.Select(cfg, o), c.Out, a.err)
	if err != nil {
		return nil, err
	}
	warnings, err := submit.CheckInputs(cfg, o.WorkingDir, files)
	for _, warning := range warnings {
		a.notef("warning: %s", warning)
	}
	return files, err
}
