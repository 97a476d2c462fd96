package main

import (
	"os"
	"strings"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/cluster/checkreport"
	"github.com/gofsdp/gofsdp/internal/cluster/rayjob"
)

// remoteCheckFlags are the flags of gpu-check that deploy gpu-check passes on.
type remoteCheckFlags struct {
	gpuCheckScope
	Device string `default:"cuda" enum:"cuda,sim" help:"GPUs to check: cuda for the worker's, or sim for simulated ones (needs a build with -tags sim)."`
}

// flags returns all but --within.
func (f remoteCheckFlags) flags() []string {
	flags := []string{"--device=" + f.Device}
	if len(f.Parts) > 0 {
		flags = append(flags, "--parts="+strings.Join(f.Parts, ","))
	}
	return flags
}

type deployGPUCheckCommand struct {
	Hardware string `group:"resources" placeholder:"TYPE" help:"Instance type that the worker is sized for and prefers, such as p5.48xlarge (default: the selected one, or the size of g6.12xlarge)."`
	GPUs     *int   `group:"resources" name:"gpus" placeholder:"N" help:"GPUs of the worker (default: all of the instance type's)."`
	remoteCheckFlags
	Out    string `group:"storage" short:"o" default:"runs" placeholder:"DIR" help:"Local directory that receives the archive (default: runs)."`
	Binary string `group:"upload" placeholder:"FILE" help:"linux/amd64 build of gofsdp to run on the cluster (default: this program, or else gofsdp-linux-amd64 beside it)."`

	Name      string `group:"cluster" default:"gofsdp-gpu-check" placeholder:"NAME" help:"Name of the RayJob (default: gofsdp-gpu-check)."`
	Namespace string `group:"cluster" short:"n" placeholder:"NAME" help:"Namespace (default: ray-train)."`
	kubeFlags

	Image              string   `group:"container" placeholder:"IMAGE" help:"Container image (default: that of deploy run)."`
	RayVersion         string   `group:"container" placeholder:"VERSION" help:"Ray version in the image (default: from its tag)."`
	ServiceAccount     string   `group:"container" placeholder:"NAME" help:"Service account of the pods."`
	Env                []string `group:"container" sep:"none" placeholder:"NAME=VALUE" help:"Environment variable for all pods. Repeatable. Credentials are rejected."`
	TokenAuth          bool     `group:"security" help:"Let KubeRay 1.5.1 or later manage Ray's token, without a proxy on the head."`
	NoTokenAuth        bool     `group:"security" help:"Require no token for Ray. Any pod that reaches the head can then run code with the job's credentials."`
	NetworkPolicy      bool     `group:"security" help:"Add a NetworkPolicy that admits only the job's pods and the KubeRay operator."`
	AllowFrom          []string `group:"security" placeholder:"SOURCE" help:"CIDR or namespace that --network-policy also admits. Repeatable."`
	Queue              string   `group:"resources" placeholder:"NAME" help:"Kueue LocalQueue."`
	WorkerCPU          string   `group:"resources" name:"worker-cpu" placeholder:"N" help:"CPUs of the worker (default: its GPUs' share of the instance type)."`
	WorkerMemory       string   `group:"resources" placeholder:"SIZE" help:"Memory of the worker (default: its GPUs' share of the instance type)."`
	WorkerDisk         string   `group:"resources" placeholder:"SIZE" help:"Ephemeral storage that the worker requests, or 0 (default: 10Gi)."`
	EFA                *int     `group:"resources" name:"efa" placeholder:"N" help:"EFA adapters of the worker, for doctor to inspect (default: 0)."`
	HeadNodeSelector   string   `group:"resources" placeholder:"LABELS" help:"Node labels for the head, as KEY=VALUE,... or none (default: role=system)."`
	WorkerNodeSelector string   `group:"resources" placeholder:"LABELS" help:"Node labels for the worker, or none (default: role=gpu-worker)."`
	Tolerations        []string `group:"resources" name:"toleration" placeholder:"TAINT" help:"Taint that all pods tolerate, as KEY[=VALUE][:EFFECT]. Repeatable."`
}

// Run exits with the check's exit code.
func (c *deployGPUCheckCommand) Run(a *app) error {
	if parts, err := c.selectParts(a, gpuTools{Device: c.Device}.sizes()); len(parts) == 0 {
		return err
	}
	return rayjob.GPUCheck(a.ctx, rayjob.GPUCheckRequest{
		Render: deploy.Options{
			Name: c.Name, Namespace: c.Namespace, Image: c.Image, RayVersion: c.RayVersion, ServiceAccount: c.ServiceAccount, Env: c.Env,
			TokenAuth: c.TokenAuth, NoTokenAuth: c.NoTokenAuth, NetworkPolicy: c.NetworkPolicy, AllowFrom: c.AllowFrom, Queue: c.Queue,
			WorkerCPU: c.WorkerCPU, WorkerMemory: c.WorkerMemory, WorkerDisk: c.WorkerDisk, EFA: c.EFA,
			HeadNodeSelector: c.HeadNodeSelector, WorkerNodeSelector: c.WorkerNodeSelector, Tolerations: c.Tolerations,
		},
		Kubeconfig: c.Kubeconfig, Context: c.Context, Out: c.Out, Binary: c.Binary,
		Hardware: c.Hardware, GPUs: c.GPUs, Within: c.Within, Flags: c.flags(),
	}, a.out, a.err)
}

// gpuCheckCollect is the Ray job of deploy gpu-check.
type gpuCheckCollect struct{ remoteCheckFlags }

// Run prints the check's output and files.
func (c *gpuCheckCollect) Run(a *app) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return checkreport.Collect(a.ctx, self, c.flags(), c.Within, a.out)
}
