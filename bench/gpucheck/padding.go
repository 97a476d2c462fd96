package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

// skewedEighths are the filled eighths of consecutive sequences, by step. Sizes recur, so that graphs are replayed.
var skewedEighths = [][]int{{1, 4, 2, 5}, {6, 2, 1, 1}, {1, 4, 2, 5}, {8, 3, 1, 2}}

// skewedRows returns the filled rows of sequence seq of a step's global batch.
func skewedRows(step, seq, length int) int {
	eighths := skewedEighths[step%len(skewedEighths)]
	return eighths[seq%len(eighths)] * length / 8
}

// padding compares training on short and changing sizes with the CPU, and times it against full sequences.
func padding(ctx context.Context, c *check) (err error) {
	src, err := model.Resolve(c.Engine.Model)
	if err != nil {
		return err
	}
	cpu, err := c.CPU()
	if err != nil {
		return err
	}
	o := c.Engine.options(src.Config, c.Engine.Sequences[0])
	o.SkipPadding = true
	want, err := trainCase(ctx, o, c.EngineSteps, cpu, fsdp.Comms{}, nil)
	if err = errors.Join(err, cpu.Close()); err != nil {
		return fmt.Errorf("on the CPU: %w", err)
	}
	gpu, err := c.open(cuda.Options{Graphs: true, Urgent: trainingOptions.Urgent})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, gpu.Close()) }()
	o.GPU = true
	got, err := trainCase(ctx, o, c.EngineSteps, gpu, fsdp.Comms{}, nil)
	if err != nil {
		return err
	}
	c.parity("skewed rows", want.steps, got.steps)
	return c.timeSkewedSteps(ctx, gpu, c.Models[0])
}

// timeSkewedSteps times the steps of one plan on full sequences and on skewed ones.
func (c *check) timeSkewedSteps(ctx context.Context, d device.Device, s Shape) error {
	sequences, plan, err := s.fit(d.Info().Memory)
	if err != nil {
		return err
	}
	o := plan.Options
	o.GPU, o.SkipPadding = true, true
	table := c.table(s.title(sequences), Column{"sequences", Text}, Column{"filled rows", Share}, Column{"computed rows", Share},
		Column{"mean step", Second})
	table.Note = "Each size has run before it is timed. A step includes the optimizer, whose time does not depend on the rows."
	return withTrainer(o, d, fsdp.Comms{}, func(t *trainer) error {
		for _, name := range []string{"full", "skewed"} {
			t.skewed = name == "skewed"
			if err := t.repeatSteps(ctx, c.Timed); err != nil {
				return err
			}
			before, began := t.engine.TrainedRows(), time.Now()
			if err := t.repeatSteps(ctx, c.Timed); err != nil {
				return err
			}
			seconds, after := time.Since(began).Seconds(), t.engine.TrainedRows()
			planned := float64(after.Planned - before.Planned)
			table.add(name, float64(after.Filled-before.Filled)/planned, float64(after.Computed-before.Computed)/planned,
				seconds/float64(c.Timed))
		}
		return nil
	})
}

// repeatSteps runs the first n steps, which have the same sizes each time.
func (t *trainer) repeatSteps(ctx context.Context, n int) error {
	t.steps = 0
	for range n {
		_, err := t.step()
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}
