package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// gpuCheckCommand checks GPUs.
type gpuCheckCommand struct {
	All gpuCheckAll `cmd:"" name:"all" default:"withargs" help:"Run the GPU checks and write a report and a hardware profile (default)."`

	// What it starts.
	Part gpuCheckPart `cmd:"" hidden:"" help:"Run one part of the check (internal)."`
	Side gpuCheckSide `cmd:"" hidden:"" help:"Run the gofsdp variant of a GPU benchmark (internal)."`

	Collect gpuCheckCollect `cmd:"" hidden:"" help:"Run the check and print its files; started by deploy gpu-check."`
}

// gpuTools are the flags for what a check is of, and what it needs besides this program.
type gpuTools struct {
	Device string `default:"cuda" enum:"cuda,sim" help:"GPUs to check: cuda for this machine's, or sim for a small workload on simulated GPUs (needs a build with -tags sim)."`
	Tools  string `placeholder:"DIR" help:"Directory with witness.test.gz and bench/peers, as built by make gpu-check-bundle. Defaults to this binary's directory."`
}

// exitNoGPU says that there was nothing to check.
const exitNoGPU = 3

// noGPU is a machine without one.
type noGPU struct{ why string }

func (n noGPU) Error() string { return "there is no GPU to check: " + n.why }

// ExitCode is none that a check has which ran.
func (noGPU) ExitCode() int { return exitNoGPU }

// gpuCheckScope are the flags for how much is checked.
type gpuCheckScope struct {
	Parts  []string      `placeholder:"NAME" help:"Run these parts only, such as kernels,nccl; --parts list shows all."`
	Within time.Duration `default:"10m" help:"Time limit for the whole check. Parts that do not finish in time are reported as not run."`
}

// selectParts returns the parts to run: none after an error, or after printing --parts list.
func (c gpuCheckScope) selectParts(a *app, sizes gpucheck.Sizes) (parts []gpucheck.Part, err error) {
	parts = gpucheck.Parts(sizes)
	if len(c.Parts) == 1 && c.Parts[0] == "list" {
		for _, p := range parts {
			a.printf("%-14s %s\n", p.Name, p.Claim)
		}
		return nil, nil
	}
	if len(c.Parts) > 0 {
		if parts, err = gpucheck.Choose(parts, c.Parts); err != nil {
			return nil, exit.User(fmt.Errorf("--parts: %w", err))
		}
	}
	if c.Within <= 0 {
		return nil, exit.User(fmt.Errorf("--within: must be positive, got %v", c.Within))
	}
	return parts, nil
}

type gpuCheckAll struct {
	Out string `default:"gpu-check" placeholder:"DIR" help:"Output directory for gpu-check.md, gpu-check.json, gpu-check.log and hardware.json."`
	gpuCheckScope
	Verbose bool `help:"Also print each part's output."`
	gpuTools
}

// Run checks. Its code is 1 where a part has failed, and 3 where there is no GPU.
func (c *gpuCheckAll) Run(a *app) (err error) {
	sizes := c.sizes()
	parts, err := c.selectParts(a, sizes)
	if len(parts) == 0 {
		return err
	}
	found, err := c.gpus()
	if err != nil {
		return err
	}
	if s := found.Report.State; s == cuda.NoLibrary || s == cuda.NoDevice {
		return noGPU{found.Report.Problem}
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.Out, 0o777); err != nil {
		return exit.User(fmt.Errorf("--out: %w; choose another directory", err))
	}
	log, err := os.Create(filepath.Join(c.Out, "gpu-check.log"))
	if err != nil {
		return exit.User(fmt.Errorf("--out: %w; choose another directory", err))
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	r := &gpucheck.Runner{
		Command: append([]string{self, "gpu-check", "part"}, c.flags()...), Report: found.Report, Simulated: c.Device == backend.Sim,
		Within: c.Within, Log: log, Say: a.say,
	}
	if c.Verbose {
		r.Log = io.MultiWriter(log, a.err)
	}
	a.say("checking %s, in at most %v", text.Count(len(parts), "part"), c.Within)
	a.ctx = exit.HandleHangup(a.ctx) // the parts have their own process groups
	result, err := r.Run(a.ctx, sizes, parts)
	if err != nil {
		return err
	}
	if err := result.Write(c.Out); err != nil {
		return exit.User(err)
	}
	a.say("wrote %s and gpu-check.json", filepath.Join(c.Out, "gpu-check.md"))
	return errors.Join(gpucheck.WriteProfile(result, found, c.Out, a.say), result.Err())
}

// simulatedGPUs is how many the simulator has for a check.
const simulatedGPUs = 4

// gpus are those to check.
func (t gpuTools) gpus() (*backend.GPUs, error) {
	return backend.Find(t.Device, backend.Slot{Ranks: simulatedGPUs, Ordinal: 0})
}

// sizes are how much work is done.
func (t gpuTools) sizes() gpucheck.Sizes {
	if t.Device == backend.Sim {
		return gpucheck.Short()
	}
	return gpucheck.Full()
}

// flags are these, for the programs that a check starts.
func (t gpuTools) flags() []string {
	list := []string{"--device", t.Device}
	if t.Tools != "" {
		list = append(list, "--tools", t.Tools)
	}
	return list
}

// stateOf asks NVML about a GPU.
func stateOf(uuid string) (nvml.Device, bool) {
	library, err := nvml.Open(nvml.Sources{})
	if err != nil {
		return nvml.Device{}, false
	}
	d, found := library.Report().Find(uuid)
	return d, found && library.Close() == nil
}

// machine is this one, as a part checks it.
func (t gpuTools) machine(a *app) (*gpucheck.Machine, error) {
	found, err := t.gpus()
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	m := &gpucheck.Machine{
		Report: found.Report,
		Open: func(o cuda.Options) (device.Device, error) {
			if found.Open == nil {
				return nil, errors.New(found.Report.Problem)
			}
			return found.Open(o)
		},
		CPU:  func() (device.Device, error) { return cpu.New(cpu.Options{}) },
		NCCL: found.NCCL, State: stateOf, Simulated: t.Device == backend.Sim,
		Gofsdp: self, Side: append([]string{"gpu-check", "side"}, t.flags()...), Tools: t.Tools, Log: a.err,
	}
	if m.Tools == "" {
		m.Tools = filepath.Dir(self)
	}
	if m.Tools, err = filepath.Abs(m.Tools); err != nil {
		return nil, err
	}
	for _, name := range []string{os.Getenv("GOFSDP_PYTHON"), filepath.Join(m.Tools, ".venv", "peers", "bin", "python"), "python3", "/opt/venv/bin/python3"} {
		if path, err := exec.LookPath(name); err == nil && !slices.Contains(m.Pythons, path) {
			m.Pythons = append(m.Pythons, path)
		}
	}
	return m, nil
}

type gpuCheckPart struct {
	Name string `arg:"" help:"Name of the part."`
	File string `arg:"" help:"File to write the result to."`
	gpuTools
}

// Run runs a part in this process.
func (c *gpuCheckPart) Run(a *app) error {
	sizes := c.sizes()
	for _, p := range gpucheck.Parts(sizes) {
		if p.Name != c.Name {
			continue
		}
		m, err := c.machine(a)
		if err != nil {
			return err
		}
		o := p.Run(a.ctx, m, sizes)
		return o.WriteFile(c.File)
	}
	return exit.User(fmt.Errorf("there is no part %q", c.Name))
}

type gpuCheckSide struct {
	Task string `required:"" placeholder:"FILE" help:"Benchmark task, as a JSON file."`
	gpuTools
}

// Run does the work of a task and writes the sample.
func (c *gpuCheckSide) Run(a *app) error {
	m, err := c.machine(a)
	if err != nil {
		return err
	}
	return gpucheck.Side(a.ctx, m, c.sizes(), c.Task)
}
