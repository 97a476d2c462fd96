package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/backend/doctor"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

type doctorCommand struct {
	File string `arg:"" optional:"" name:"config" help:"Check the machine against this config, and exit with 1 if a requirement is not met. Without a config or --gpus, only report."`
	changed
	spread
	GPUs int    `name:"gpus" default:"0" placeholder:"N" help:"Require at least this many GPUs and the libraries to train on them. With a config, also require one GPU per rank."`
	Root string `placeholder:"DIR" help:"Inspect the file system under this directory, such as an unpacked container image."`
	JSON bool   `name:"json" help:"Print the full report as JSON."`
}

// Run looks, and says what it has found. A machine that lacks what is needed is
// a failure, but the report is there.
func (c *doctorCommand) Run(a *app) error {
	cfg, err := c.configuration(a)
	if err != nil {
		return err
	}
	root := c.Root
	if root != "" {
		if root, err = filepath.Abs(root); err != nil {
			return err
		}
		if info, err := os.Stat(root); err != nil {
			return exit.User(fmt.Errorf("--root: %w", err))
		} else if !info.IsDir() {
			return exit.User(fmt.Errorf("--root: %s is not a directory", c.Root))
		}
	}
	m := doctor.Sources{Root: root}.Find()
	backend.CheckNCCL(&m.GPU, cuda.Sources{Root: root})
	m.Processor, err = processor()
	if err != nil {
		return err
	}
	needs, err := c.needs(cfg, a.sources, m)
	if err != nil {
		return exit.User(err)
	}
	r := m.Check(needs)
	if c.JSON {
		e := json.NewEncoder(a.out)
		e.SetEscapeHTML(false)
		e.SetIndent("", "  ")
		err = e.Encode(r)
	} else {
		err = r.Text(a.out)
	}
	if err != nil {
		return err
	}
	return r.Problem()
}

// processor describes what the CPU's kernels find.
func processor() (doctor.Processor, error) {
	here, err := backend.ThisMachine()
	p := doctor.Processor{ISA: here.ISA}
	if here.ISA == backend.ReferenceISA {
		p.Remedy = "this binary was built without cgo and uses the Go reference kernels, which are hundreds of times slower; rebuild it with CGO_ENABLED=1 and a C compiler"
	}
	return p, err
}

// configuration returns what is named, nil where nothing is.
func (c *doctorCommand) configuration(a *app) (*config.Config, error) {
	switch {
	case c.GPUs < 0:
		return nil, exit.User(fmt.Errorf("--gpus: must not be negative, got %d", c.GPUs))
	case c.File != "":
		cfg, _, err := configured{c.File, c.changed}.load(a, c.assignments()...)
		if err == nil && store.IsURI(cfg.Model) {
			cfg.Model, err = fetch.ModelWithBase(a.ctx, cfg.Model, cfg.Train.LoRA.BaseModel, cfg.Data.CacheDir, hub.Options{})
		}
		return cfg, err
	case len(c.Set)+len(c.assignments()) > 0 || c.Cluster != "":
		return nil, exit.User(fmt.Errorf("these flags override a config, but none was given; name one, such as %s", quickstartName))
	}
	return nil, nil
}

// needs returns what is asked of a machine.
func (c *doctorCommand) needs(cfg *config.Config, sources map[string]config.Source, m doctor.Machine) (n doctor.Needs, err error) {
	if cfg == nil {
		if c.GPUs > 0 {
			n.GPUs, n.By = c.GPUs, fmt.Sprintf("--gpus %d", c.GPUs)
		}
		return n, nil
	}
	s := cfg.Scaling
	// As in commonDevice: auto takes GPUs where a rank has one, and asks for all then.
	some := m.UsableGPUs() > 0 && (s.Workers == 1 || m.GPU.NCCL.Problem == "")
	onGPUs := c.GPUs > 0 || s.Device == backend.CUDA || s.Device == backend.Auto && some
	if n, err = needsOf(cfg, sources, onGPUs, m.GPU); err != nil {
		return n, err
	}
	n.By = c.File
	if onGPUs {
		n.GPUs = max(c.GPUs, n.Ranks)
		n.EFA = s.NCCL.On(s.Nodes).Require == "efa"
	}
	return n, nil
}

// needsOf returns what a configuration asks of this machine for the ranks that
// are started here, on its CPU or a GPU each of those that were found.
func needsOf(cfg *config.Config, sources map[string]config.Source, onGPUs bool, found cuda.Report) (n doctor.Needs, err error) {
	cfg = new(*cfg)
	src, err := cfg.Train.ResolveModel(cfg.Model)
	if err != nil {
		return n, err
	}
	if errors.Is(src.WeightsErr, hfcache.ErrCheckpoint) && cfg.Train.Weights != "fresh" {
		return n, src.WeightsErr
	}
	s := cfg.Scaling
	gpus := backend.Choice{Kind: backend.CUDA, GPUs: &backend.GPUs{Kind: backend.CUDA, Report: found}}
	var room int64 // for a plan on a GPU
	if onGPUs && len(found.Devices) > 0 {
		room = found.Devices[0].Memory - gpus.Limits(s, fsdp.Mesh{Across: s.Nodes, Within: s.Workers / s.Nodes}).Overhead
	}
	problem := autoplan.Problem{
		Config: autoplan.Resolve(*cfg, onGPUs || s.Device == backend.Sim, nil),
		Free:   autoplan.Free(*cfg, sources),
		Model:  src.Config,
	}
	if cfg.Train.TrainsVision() {
		problem.Images = imagefeed.Assume(src, cfg.Data, true)
	}
	plan, err := problem.SmallestPlanWithin(room)
	if err != nil {
		return n, err
	}
	n.Ranks = s.Workers
	if onGPUs || backend.CheckHost(s, s.Workers) != nil { // as plan: nodes have machines of their own
		n.Ranks = s.Workers / s.Nodes
	}
	if onGPUs {
		apart := gpus.Limits(s, plan.Mesh)
		own, host := apart.Needs(plan)
		n.GPUMemory, n.Memory = own, int64(n.Ranks)*host
		return n, apart.Supports(plan)
	}
	n.Memory = int64(n.Ranks) * (plan.Bytes() + backend.ProcessMemory(s))
	if s.Device == backend.Sim { // whose memory is the host's
		simulated, err := backend.Find(s.Device, backend.Slot{Ranks: n.Ranks, Ordinal: -1})
		if err != nil {
			return n, err
		}
		if why := simulated.Problem(n.Ranks-1, n.Ranks, s.Workers > 1); why != "" {
			return n, fmt.Errorf("scaling.device: sim: %s", why)
		}
		n.Simulated = len(simulated.Report.Devices)
		return n, backend.Choice{Kind: backend.Sim, GPUs: simulated}.Limits(s, plan.Mesh).Supports(plan)
	}
	if s.ISA != backend.Auto {
		if err := backend.CheckISA(s.ISA, cpu.Detect()); err != nil {
			n.Processor = err.Error()
		}
	}
	return n, nil
}
