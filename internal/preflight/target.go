package preflight

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// memoryFlag is the source of a budget that the user gave.
const memoryFlag = "--memory"

// setTarget determines the device, rates and memory sizes to plan for: those of
// profile or, if that is nil, this machine's. memory, unless 0, overrides the device's.
func (r *Report) setTarget(profile *hardware.Profile, memory int64) (err error) {
	s := dataParallel(r.cfg.Scaling) // the pipeline's overhead is separate
	if profile != nil {
		err = r.targetProfile(*profile)
	} else {
		err = r.targetThisMachine()
	}
	if err != nil {
		return err
	}
	var o fsdp.Options
	if err := s.Layout().Over(s.Workers, &o); err != nil {
		return err
	}
	first, m := &r.budgets[0], &r.problem.Memory
	if memory > 0 {
		first.limit, first.source = memory, memoryFlag
		if profile == nil && r.device.Kind == backend.CUDA && len(r.device.GPUs.Report.Devices) == 0 && r.ranksPerNode() > 1 {
			r.notes = append(r.notes, "Planned for GPUs on PCIe. Over NVLink, NCCL needs 2 to 5 GiB more: name the card, as in --hardware a100-sxm4-40gb.")
		}
	}
	if limits := r.device.Limits(s, o.Mesh); limits != nil {
		*m = r.device.SearchMemory(s, o.Mesh, first.limit)
		var host budget
		// This machine's RAM is a limit only if its GPUs are the ones being planned for.
		if profile == nil && memory == 0 && first.limit > 0 {
			host = budget{limit: limits.Host, source: backend.ThisHost}
		} else if profile != nil {
			host = budget{limit: profile.HostMemory, source: profile.Name}
		}
		r.budgets = append(r.budgets, host)
	}
	m.Host, m.HostOverhead = r.hostBudget().limit/int64(r.ranksPerNode()), r.device.HostOverhead(s)
	return nil
}

func (r *Report) targetProfile(p hardware.Profile) error {
	r.problem.Hardware, r.budgets = p, []budget{{limit: p.Memory, source: p.Name}}
	r.device = backend.ForProfile(p)
	if r.cluster != nil {
		r.device = r.device.With(r.cluster.Env)
	}
	if names := r.device.IgnoredVariables(); names != nil {
		r.notes = append(r.notes, fmt.Sprintf("The estimate ignores this shell's %s, because the profile describes other machines.", strings.Join(names, ", ")))
	}
	if device := r.cfg.Scaling.Device; device != backend.Auto && device != p.Device {
		r.notes = append(r.notes, fmt.Sprintf("Planned for the profile's device, %s, although scaling.device is %s.", p.Device, device))
	}
	switch ranks := r.ranksPerNode(); {
	case p.GPUs > 0 && ranks > p.GPUs:
		return exit.User(fmt.Errorf("scaling.hardware: %s has %s per node, but the run has %d ranks per node; raise scaling.nodes (--nodes)", p.Name, text.Count(p.GPUs, "GPU"), ranks))
	case ranks < p.GPUs:
		r.notes = append(r.notes, fmt.Sprintf("The run uses %d of the %d GPUs of a node; --ranks and --nodes set its size.", ranks, p.GPUs))
	}
	return nil
}

func (r *Report) targetThisMachine() error {
	s := r.cfg.Scaling
	found, err := backend.Find(s.Device, backend.Slot{Ranks: s.Workers / s.Nodes, Ordinal: -1})
	if err != nil {
		return err
	}
	r.device = found.For(expectedDevice(s, found))
	if gpus := r.device.GPUs; gpus != nil {
		var gpu cuda.Properties
		if len(gpus.Report.Devices) > 0 {
			gpu = gpus.Report.Devices[0]
		}
		r.problem.Hardware, r.budgets = r.device.Profile(s), []budget{{limit: gpu.Memory, source: gpu.Name}}
		return nil
	}
	if why := found.Obstacle(1); why != "" {
		r.notes = append(r.notes, "Planned for CPUs, as this machine's GPUs are unusable: "+why)
	} else if s.Device == backend.Auto {
		r.notes = append(r.notes, "Planned for CPUs, as this machine has no usable GPU. For GPUs, add --set scaling.device=cuda.")
	}
	r.problem.Hardware, r.budgets = hardware.ForCPU(), []budget{{limit: backend.HostMemory(), source: backend.ThisHost}}
	return nil
}

// expectedDevice returns the device to plan for. Requested GPUs need not be present.
func expectedDevice(s config.Scaling, gpus *backend.GPUs) string {
	switch {
	case s.Device != backend.Auto:
		return s.Device
	case s.NCCL.Require == "efa" && s.Nodes > 1, gpus.Problem(0, 1, false) == "":
		return backend.CUDA
	}
	return backend.CPU
}
