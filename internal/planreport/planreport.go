// Package planreport answers whether a run fits in memory, and breaks down its memory,
// compute and communication per rank. It needs no GPU, weights or data.
package planreport

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/hub"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/model"
)

// Report describes one rank's plan and the memory that it must fit in.
type Report struct {
	cfg     *config.Config
	name    string // of the model
	plan    *fsdp.Plan
	device  backend.Choice
	budgets []budget // the device's memory first
}

// budget compares the need for one kind of memory with its size.
type budget struct {
	need, limit int64  // limit is 0 if unknown
	scope       string // what need covers, such as "per GPU"
	source      string // where limit comes from
}

func (b budget) exceeded() bool { return b.limit > 0 && b.need > b.limit }

func (b budget) String() string {
	s := text.Bytes(b.need) + " " + b.scope
	if b.limit > 0 {
		s += fmt.Sprintf(", %s available (%s)", text.Bytes(b.limit), b.source)
	}
	return s
}

// New plans the run. memory is the size of one GPU or, for CPU training, of one node;
// 0 means this machine's. For a Hub model, New downloads everything but the weights and
// reports progress to log.
func New(ctx context.Context, cfg *config.Config, memory int64, log func(string, ...any)) (*Report, error) {
	if err := hub.Fetch(ctx, cfg.Model, hub.Options{Log: log}); err != nil {
		return nil, err
	}
	src, err := model.Resolve(cfg.Model)
	if err != nil {
		return nil, exit.User(err)
	}
	r, s := &Report{cfg: cfg, name: src.Name}, cfg.Scaling
	if r.plan, err = cfg.Train.NewPlanOver(s.Workers, 0, s.Layout(), src.Config, cfg.Data.SequenceLength); err != nil {
		return nil, exit.User(err)
	}
	if r.device, err = expectedDevice(s); err != nil {
		return nil, err
	}
	if r.device.GPUs == nil {
		r.budgets, err = r.cpuBudgets(memory)
	} else {
		r.budgets, err = r.gpuBudgets(memory)
	}
	return r, err
}

// expectedDevice returns the device to plan for. Requested GPUs need not be present.
func expectedDevice(s config.Scaling) (backend.Choice, error) {
	gpus, err := backend.Find(s.Device, backend.Slot{Ranks: s.Workers / s.Nodes, Ordinal: -1})
	switch {
	case err != nil || s.Device != backend.Auto:
		return gpus.For(s.Device), err
	case s.NCCL.Require == "efa" && s.Nodes > 1, gpus.Problem(0, 1, false) == "":
		return gpus.For(backend.CUDA), nil
	}
	return gpus.For(backend.CPU), nil
}

func (r *Report) ranksPerNode() int { return r.cfg.Scaling.Workers / r.cfg.Scaling.Nodes }

// nodeBudget is the host memory that all ranks of one node need.
func (r *Report) nodeBudget(perRank int64) budget {
	ranks := r.ranksPerNode()
	b := budget{need: int64(ranks) * perRank, scope: "of RAM"}
	if r.cfg.Scaling.Nodes > 1 {
		b.scope += " per node"
	}
	if ranks > 1 {
		b.scope += fmt.Sprintf(" (%d ranks × %s)", ranks, text.Bytes(perRank))
	}
	return b
}

func (r *Report) cpuBudgets(memory int64) ([]budget, error) {
	host := r.nodeBudget(r.plan.Bytes() + r.device.HostOverhead(r.cfg.Scaling))
	host.limit, host.source = memory, "--memory"
	if memory == 0 {
		info, err := r.device.Info(r.cfg.Scaling)
		if err != nil {
			return nil, err
		}
		host.limit, host.source = info.Memory, "this machine"
	}
	return []budget{host}, nil
}

func (r *Report) gpuBudgets(memory int64) ([]budget, error) {
	limits := r.device.Limits(r.cfg.Scaling, r.plan.Mesh)
	if err := limits.Supports(r.plan); err != nil {
		return nil, exit.User(err)
	}
	onGPU, onHost := limits.Needs(r.plan)
	gpu, host := budget{need: onGPU, limit: memory, scope: "per GPU", source: "--memory"}, r.nodeBudget(onHost)
	// This machine's RAM is a limit only if its GPUs are the ones being planned for.
	if local := r.device.GPUs.Report.Devices; memory == 0 && len(local) > 0 {
		info := local[0].Info()
		gpu.limit, gpu.source = info.Memory, info.Name
		host.limit, host.source = limits.Host, "this machine"
	}
	return []budget{gpu, host}, nil
}

// Err returns a usage error if the run is known not to fit.
func (r *Report) Err() error {
	fix := "lower train.micro_batch, set train.recompute=block, or shard over more GPUs or nodes"
	for _, b := range r.budgets {
		if b.exceeded() {
			return exit.User(fmt.Errorf("the run does not fit: it needs %v; %s", b, fix))
		}
		fix = "offload less (scaling.sharding.offload) or use more nodes"
	}
	return nil
}
