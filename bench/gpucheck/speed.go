package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// sustained runs a large GEMM until the GPU's power and temperature are steady, and reports the throughput over time.
func sustained(ctx context.Context, c *check) (err error) {
	const windows = 6
	g, err := c.onGPU(cuda.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	o, err := g.Square(device.BF16, c.Edge)
	if err != nil {
		return err
	}
	one, err := g.Seconds(o, c.Reading)
	if err != nil {
		return err
	}
	t := c.table(fmt.Sprintf("cuBLAS, bf16, %d × %d × %d, back to back", c.Edge, c.Edge, c.Edge), Column{"after", Second}, Column{"speed", FLOPS},
		Column{"fraction of data sheet peak (dense)", Share}, Column{"clock", Text}, Column{"power", Text}, Column{"temperature", Text}, Column{"throttled by", Text})
	t.Note = "The last row is the baseline. The data sheet peak is NVIDIA's specification, not a measurement."
	peak := densePeak(g.Info().Name)
	began := time.Now()
	var last float64
	for i := range windows {
		if err := ctx.Err(); err != nil {
			return err
		}
		end := c.Sustained * time.Duration(i+1) / windows
		var took float64
		launched := 0
		for time.Since(began) < end || launched == 0 {
			n := min(max(int(0.5/one), 1), maxLaunches)
			seconds, err := g.timeLaunches(n, o)
			if err != nil {
				return err
			}
			took, launched = took+seconds, launched+n
		}
		last = float64(o.Cost().FLOPs) * float64(launched) / took
		var share any
		if peak > 0 {
			share = last / peak
		}
		t.add(append([]any{time.Since(began).Seconds(), last, share}, c.conditions()...)...)
	}
	c.metric("sustained FLOP/s", last)
	if peak > 0 {
		c.metric("data sheet FLOP/s", peak)
	}
	return nil
}

// conditions returns table cells for the first GPU's current clock, power, temperature and throttle reasons. Call it
// right after a load. A reading that NVML does not provide is nil.
func (c *check) conditions() []any {
	cells := make([]any, 4)
	d, ok := c.state()
	if !ok {
		return cells
	}
	if x, ok := d.SMClock.Get(); ok {
		cells[0] = fmt.Sprintf("%d of %d MHz", x.Now, x.Max)
	}
	if x, ok := d.Power.Get(); ok {
		cells[1] = fmt.Sprintf("%.0f of %.0f W", x.Now, x.Limit)
	}
	if x, ok := d.Temperature.Get(); ok {
		cells[2] = fmt.Sprintf("%d °C", x)
	}
	if x, ok := d.Slowed.Get(); ok {
		cells[3] = strings.Join(x, ", ")
	}
	return cells
}

// training returns the part that measures gofsdp's training throughput and MFU for a model on one GPU.
func training(s Shape) func(context.Context, *check) error {
	return func(ctx context.Context, c *check) (err error) {
		d, err := c.open(cuda.Options{Graphs: true, Urgent: trainingOptions.Urgent})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.Close()) }()
		sequences, _, err := s.fit(d.Info().Memory)
		if err != nil {
			return err
		}
		x := s.settings(sequences)
		x.Rounds = 1
		x.Warm = c.Warm
		x.Steps = c.Timed
		x.Reading = c.Reading
		times, err := steps(ctx, d, c.Sizes, x)
		if err != nil {
			return err
		}
		tokens, flops := speeds(times)
		t := c.table(s.title(sequences), Column{"", Text}, Column{"median", Tokens}, Column{"min", Tokens},
			Column{"max", Tokens}, Column{"model FLOP/s", FLOPS}, Column{"MFU (of measured GEMM peak)", Share})
		var shares []float64
		for i, limit := range times.Limit() {
			shares = append(shares, limit/times.Seconds[i])
		}
		t.add("gofsdp", tokens.Median, tokens.Low, tokens.High, flops.Median, bench.SpreadOf(shares).Median)
		c.metric("training FLOP/s", flops.Median)
		c.metric("training tokens/s", tokens.Median)
		return nil
	}
}

// title returns the table title for a training run of this model and batch size.
func (s Shape) title(sequences int) string {
	return fmt.Sprintf("Training %s in bf16, %s of %d tokens", s.Model, text.Count(sequences, "sequence"), s.Length)
}

// settings returns the benchmark settings for training steps on one rank.
func (s Shape) settings(sequences int) bench.StepSettings {
	return bench.StepSettings{
		Cases: []bench.StepCase{
			{Name: "one GPU", Mesh: fsdp.Mesh{Across: 1, Within: 1}, Strategy: fsdp.NoShard, MicroBatches: 1, Recompute: fsdp.RecomputeNone},
		},
		Model: s.Model, Length: s.Length, Sequences: sequences, Precision: device.BF16, Threads: 1,
		Optimizer: adamW, LR: 1e-4, Clip: 1,
	}
}

// steps times training steps on one GPU with package bench. x must have exactly one case.
func steps(ctx context.Context, d device.Device, s Sizes, x bench.StepSettings) (*bench.StepTimes, error) {
	m, err := onStream(d, s)
	if err != nil {
		return nil, err
	}
	var samples []bench.Sample
	err = x.Measure(ctx, &bench.Member{
		Device: m,
		Meet:   func(context.Context) error { return nil },
		Report: func(sample bench.Sample) error {
			samples = append(samples, sample)
			return nil
		},
		Log: func(string, ...any) {},
	})
	if err != nil {
		return nil, err
	}
	times, err := x.Times([][]bench.Sample{samples})
	if err != nil {
		return nil, err
	}
	return &times[0], nil
}

// speeds returns the distributions of tokens/s and model FLOP/s over the timed steps.
func speeds(t *bench.StepTimes) (tokens, flops bench.Spread) {
	var a, b []float64
	for _, seconds := range t.Seconds {
		a, b = append(a, float64(t.Tokens)/seconds), append(b, t.FLOPs/seconds)
	}
	return bench.SpreadOf(a), bench.SpreadOf(b)
}
