package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/model"
)

// Relative tolerances between training steps on a GPU and on the CPU. Both compute in bf16 (spacing 2⁻⁸) and round each
// activation once, but sum in different orders. Some activations therefore differ by one ulp, and the loss, a mean over
// thousands, by far less. A missing term, a wrong mask or a dropped gradient causes errors of several percent.
const (
	lossTolerance = 2e-3
	normTolerance = 2e-2
)

// engine trains a small model on the CPU and on one GPU, with and without CUDA graphs, and compares the results.
func engine(ctx context.Context, c *check) error {
	cpu, err := c.trainOnOneDevice(ctx, 1, c.CPU)
	if err != nil {
		return fmt.Errorf("on the CPU: %w", err)
	}
	onGPU := func(graphs bool) func() (device.Device, error) {
		return func() (device.Device, error) {
			return c.open(cuda.Options{Graphs: graphs, Urgent: trainingOptions.Urgent})
		}
	}
	gpu, err := c.trainOnOneDevice(ctx, 1, onGPU(false))
	if err != nil {
		return err
	}
	withGraphs, err := c.trainOnOneDevice(ctx, 1, onGPU(true))
	if err != nil {
		return fmt.Errorf("with graphs: %w", err)
	}
	c.parity("the GPU", cpu, gpu)
	for i := range gpu {
		if withGraphs[i] != gpu[i] {
			c.fail("step %d: with graphs the loss is %v and the norm %v, without %v and %v", i+1, withGraphs[i].loss, withGraphs[i].norm, gpu[i].loss, gpu[i].norm)
		}
	}
	return nil
}

// engineAllGPUs trains a small model sharded over all GPUs, and compares it with the CPU on the same sequences.
func engineAllGPUs(ctx context.Context, c *check) error {
	n, err := c.multipleGPUs()
	if err != nil {
		return err
	}
	library, err := c.NCCL()
	if err != nil {
		return err
	}
	src, err := model.Resolve(c.Engine.Model)
	if err != nil {
		return err
	}
	cpu, err := c.trainOnOneDevice(ctx, n, c.CPU)
	if err != nil {
		return fmt.Errorf("on the CPU: %w", err)
	}
	mesh := fsdp.Mesh{Across: 1, Within: n}
	byRank := make([][]stepResult, n)
	err = c.withRanks(ctx, library, n, mesh.Groups(), func(ctx context.Context, rank int, g *gpu, comms []collective.Comm) error {
		o := c.Engine.options(src.Config, c.Engine.Sequences[0])
		o.Mesh = mesh
		o.Rank = rank
		o.Strategy = fsdp.FullShard
		o.Prefetch = 1
		run, err := trainCase(ctx, o, c.EngineSteps, g.Device, mesh.Comms(comms), nil)
		byRank[rank] = run.steps
		return err
	})
	if err != nil {
		return err
	}
	c.parity(text.Count(n, "GPU")+", full_shard", cpu, byRank[0])
	for rank, list := range byRank {
		for i := range list {
			if list[i] != byRank[0][i] {
				c.fail("step %d: rank %d reports loss and gradient norm %v, but rank 0 reports %v", i+1, rank, list[i], byRank[0][i])
			}
		}
	}
	return nil
}

// trainOnOneDevice trains on a single device with the global batch of the given number of ranks.
func (c *check) trainOnOneDevice(ctx context.Context, ranks int, open func() (device.Device, error)) (list []stepResult, err error) {
	src, err := model.Resolve(c.Engine.Model)
	if err != nil {
		return nil, err
	}
	d, err := open()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	run, err := trainCase(ctx, c.Engine.options(src.Config, ranks*c.Engine.Sequences[0]), c.EngineSteps, d, fsdp.Comms{}, nil)
	return run.steps, err
}

// parity compares each step's loss and gradient norm on the GPUs with those on the CPU.
func (c *check) parity(on string, cpu, gpu []stepResult) {
	t := c.table(fmt.Sprintf("Training %s in bf16 on %s", c.Engine.Model, on), Column{"step", Count}, Column{"loss, CPU", Text}, Column{"loss, GPU", Text},
		Column{"relative difference", Error}, Column{"norm, CPU", Text}, Column{"norm, GPU", Text}, Column{"relative difference", Error})
	t.Note = fmt.Sprintf("Relative tolerance: %g for losses, %g for gradient norms.", lossTolerance, normTolerance)
	for i, want := range cpu {
		loss, norm := relative(gpu[i].loss, want.loss), relative(gpu[i].norm, want.norm)
		t.add(float64(i+1), number(want.loss), number(gpu[i].loss), loss, number(want.norm), number(gpu[i].norm), norm)
		if !(loss <= lossTolerance) {
			c.fail("step %d: the loss is %v on %s and %v on the CPU", i+1, gpu[i].loss, on, want.loss)
		}
		if !(norm <= normTolerance) {
			c.fail("step %d: the gradient norm is %v on %s and %v on the CPU", i+1, gpu[i].norm, on, want.norm)
		}
	}
}

// relative returns the relative error of got against want.
func relative(got, want float64) float64 { return math.Abs(got-want) / math.Abs(want) }

func number(x float64) string { return fmt.Sprintf("%.5g", x) }
