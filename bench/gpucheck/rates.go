package gpucheck

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend/selftest"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// This file measures the rates of a hardware profile. Its figures are named after the profile's keys.

// rates measures the first GPU.
func rates(ctx context.Context, c *check) error {
	return c.withRoofline(cuda.Options{}, func(g *gpu, l roofline) error {
		t := c.table("Rates of one GPU", Column{"key in the profile", Text}, Column{"compute", FLOPS}, Column{"bandwidth", Rate})
		t.Note = "Attention counts the products that its backward pass repeats, as gofsdp plan does. " +
			"If the part sustained has run, the profile has its rate as bf16_flops."
		compute := func(key string, value float64) {
			c.metric(key, value)
			t.add(key, value, nil)
		}
		bandwidth := func(key string, value float64) {
			c.metric(key, value)
			t.add(key, nil, value)
		}
		compute("f32_flops", l.f32)
		compute("bf16_flops", l.bf16)
		bandwidth("memory_bandwidth", l.copy)
		upload, err := g.uploadRate(c.Sizes)
		if err != nil {
			return err
		}
		bandwidth("host_bandwidth", upload)
		for _, kernel := range []struct {
			key    string
			shapes []Shape
			flops  func(device.Op) float64
		}{{"attention_flops", c.blocks, attentionFLOPs}, {"grouped_gemm_flops", c.Experts, groupedFLOPs}} {
			if len(kernel.shapes) == 0 {
				continue
			}
			rate, err := g.kernelRate(ctx, c, kernel.shapes[0], kernel.flops)
			if skipped, ok := errors.AsType[notRunError](err); ok {
				t.add(kernel.key+" stays assumed: "+skipped.why, nil, nil)
			} else if err != nil {
				return err
			} else {
				compute(kernel.key, rate)
			}
		}
		return nil
	})
}

// uploadRate returns the bytes/s of a copy from pinned host memory.
func (g *gpu) uploadRate(s Sizes) (_ float64, err error) {
	defer func() { err = errors.Join(err, g.Release()) }()
	o := &device.Copy{N: int(s.Copy / 16)}
	if o.Src, err = g.Pinned(device.F32, o.N); err != nil {
		return 0, err
	}
	if o.Dst, err = g.Local(device.F32, o.N); err != nil {
		return 0, err
	}
	seconds, err := g.Seconds(o, s.Reading)
	return float64(o.Src.Bytes()) / seconds, err
}

// attentionFLOPs returns the FLOPs that the kernels of causal attention run, with heads of at most 128, or 0 for
// another operation. The backward pass repeats two of its five products.
func attentionFLOPs(op device.Op) float64 {
	switch op.(type) {
	case *device.Attention:
		return float64(op.Cost().FLOPs)
	case *device.AttentionBackward:
		return float64(op.Cost().FLOPs) * 7 / 5
	}
	return 0
}

// groupedFLOPs returns the FLOPs of a grouped GEMM, or 0 for another operation.
func groupedFLOPs(op device.Op) float64 {
	if _, ok := op.(*device.GroupedMatMul); ok {
		return float64(op.Cost().FLOPs)
	}
	return 0
}

// kernelRate returns the FLOP/s of the operations in a step of the model's first block for which flops is not 0.
func (g *gpu) kernelRate(ctx context.Context, c *check, s Shape, flops func(device.Op) float64) (float64, error) {
	plan, err := s.blockPlan(c)
	if err != nil {
		return 0, err
	}
	ops, err := measureOperations(ctx, c, g, plan, func(op device.Op) bool { return flops(op) > 0 })
	var work, seconds float64
	for _, o := range ops {
		work += flops(o.op) * float64(o.count)
		seconds += o.total()
	}
	return work / seconds, err
}

// blockPlan plans training of the model's first block, on the first of its batch sizes or else one sequence.
func (s Shape) blockPlan(c *check) (*fsdp.Plan, error) {
	sequences := 1
	if len(s.Sequences) > 0 {
		sequences = s.Sequences[0]
	}
	o, err := s.oneBlock(sequences)
	if err != nil {
		return nil, err
	}
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		return nil, err
	}
	return plan, c.checkFits(plan, "a step of "+s.describeBlocks(plan))
}

// linkTimes are one rank's seconds per collective.
type linkTimes struct{ largeRing, smallRing, largeShift, smallShift, host float64 }

const (
	// smallShardBytes is a rank's part of the collectives that measure latency.
	smallShardBytes = 128
	// shiftDivisor makes the large shift, of the largest collective's size, about the activations of a micro-batch.
	shiftDivisor = 16
)

// linkRates measures the collectives between all GPUs.
func linkRates(ctx context.Context, c *check) error {
	n, err := c.multipleGPUs()
	if err != nil {
		return err
	}
	library, err := c.NCCL()
	if err != nil {
		return err
	}
	small := int64(n * smallShardBytes)
	large := max(slices.Max(c.Collectives)/small, 1) * small
	byRank := make([]linkTimes, n)
	err = c.withRanks(ctx, library, n, [][]int{allRanks(n)},
		func(_ context.Context, rank int, g *gpu, comms []collective.Comm) (err error) {
			byRank[rank], err = g.timeLinks(comms[0], small, large)
			return err
		})
	if err != nil {
		return err
	}
	var slowest linkTimes
	for _, r := range byRank {
		slowest = linkTimes{
			max(slowest.largeRing, r.largeRing), max(slowest.smallRing, r.smallRing),
			max(slowest.largeShift, r.largeShift), max(slowest.smallShift, r.smallShift), max(slowest.host, r.host),
		}
	}
	t := c.table("Links between "+text.Count(n, "GPU"), Column{"key in the profile", Text}, Column{"bandwidth", Rate}, Column{"time", Second})
	t.Note = "Times are those of the slowest rank. A latency is that of one hop. The host's time is that for enqueueing a small collective, " +
		"for which NCCL starts a thread. The latencies include it where the GPU has to wait for it."
	bandwidth := func(key string, value float64) {
		c.metric(key, value)
		t.add(key, value, nil)
	}
	seconds := func(key string, value float64) {
		c.metric(key, value)
		t.add(key, nil, value)
	}
	bandwidth("intra_node_bandwidth", float64(large)*selftest.BusFactor("all-gather", n)/slowest.largeRing)
	seconds("intra_node_latency", slowest.smallRing/float64(n-1))
	bandwidth("intra_node_shift_bandwidth", float64(large/shiftDivisor)/slowest.largeShift)
	seconds("intra_node_shift_latency", slowest.smallShift)
	seconds("host time per collective", slowest.host)
	return nil
}

// timeLinks times the collectives of training on tensors of two sizes, in bytes. All ranks must call it.
func (g *gpu) timeLinks(comm collective.Comm, small, large int64) (times linkTimes, err error) {
	buffer, err := g.Alloc(large, device.Local) // freed with the GPU, after all ranks have left their collectives
	if err != nil {
		return times, err
	}
	ring := func(bytes int64) []collective.Op {
		data := buffer.In(device.BF16, 0, bytes/2)
		n := data.Len / int64(comm.Size())
		shard := data.Slice(int64(comm.Rank())*n, n)
		return []collective.Op{
			&collective.AllGather{Own: shard, Data: data, Name: "rates"}, &collective.ReduceScatter{Data: data, Out: shard, Name: "rates"},
		}
	}
	shifts := func(bytes int64) []collective.Op {
		a, b := buffer.In(device.BF16, 0, bytes/2), buffer.In(device.BF16, large/2, bytes/2)
		return []collective.Op{&collective.Shift{Data: a, Out: b, By: 1, Name: "rates"}, &collective.Shift{Data: b, Out: a, By: -1, Name: "rates"}}
	}
	if times.largeRing, _, err = g.timeCollectivePair(comm, ring(large)); err != nil {
		return times, err
	}
	if times.smallRing, times.host, err = g.timeCollectivePair(comm, ring(small)); err != nil {
		return times, err
	}
	if times.largeShift, _, err = g.timeCollectivePair(comm, shifts(large/shiftDivisor)); err != nil {
		return times, err
	}
	times.smallShift, _, err = g.timeCollectivePair(comm, shifts(smallShardBytes))
	return times, err
}

// timeCollectivePair returns the mean seconds of a collective on the GPU, and those in which the host enqueues it.
func (g *gpu) timeCollectivePair(comm collective.Comm, pair []collective.Op) (onGPU, onHost float64, err error) {
	d, err := ncclDevice(g.Device)
	if err != nil {
		return 0, 0, err
	}
	var ops []device.Op
	for _, op := range pair {
		bound, err := comm.Bind(op)
		if err != nil {
			return 0, 0, err
		}
		ops = append(ops, bound...)
	}
	if _, err := g.timeLaunches(warmCollectives, ops...); err != nil {
		return 0, 0, err
	}
	var enqueueing time.Duration
	var flushErr error
	took, err := g.Stream.Time(func() {
		began := time.Now()
		for range timedCollectives {
			for _, op := range ops {
				g.Stream.Launch(op)
			}
		}
		flushErr = d.Do(func() error { return nil }) // the device thread runs it after the launches
		enqueueing = time.Since(began)
	})
	count := float64(timedCollectives * len(pair))
	return max(took.Seconds(), 1e-9) / count, enqueueing.Seconds() / count, errors.Join(err, flushErr)
}
