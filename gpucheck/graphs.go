package gpucheck

import (
	"context"
	"errors"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

// listLauncher is a stream that launches a list of operations in one call, as package cuda's streams do.
type listLauncher interface{ LaunchAll(ops []device.Op) }

// graphs measures launch overhead by running a list of tiny operations with and without CUDA graphs.
func graphs(ctx context.Context, c *check) error {
	t := c.table("Launching a list of small operations", Column{"method", Text}, Column{"operations", Count}, Column{"time per operation", Second})
	t.Note = "Time from the first launch to completion on the GPU, divided by the number of operations; best of several repetitions."
	for _, on := range []bool{false, true} {
		if err := ctx.Err(); err != nil {
			return err
		}
		each, err := c.timeOpList(on)
		if err != nil {
			return err
		}
		name := "one by one"
		if on {
			name = "as a CUDA graph"
		}
		t.add(name, float64(c.GraphOps), each)
	}
	return nil
}

// timeOpList launches a list of counter increments, checks the counter, and returns the best seconds per operation.
func (c *check) timeOpList(graphs bool) (each float64, err error) {
	const n, repetitions = 256, 6
	g, err := c.onGPU(cuda.Options{Graphs: graphs})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	l, ok := g.Stream.(listLauncher)
	if !ok {
		return 0, errors.New("the device's streams cannot launch lists of operations")
	}
	counter, err := g.Local(device.F32, n)
	if err != nil {
		return 0, err
	}
	one, err := g.Local(device.F32, n)
	if err != nil {
		return 0, err
	}
	back, err := g.Pinned(device.F32, n)
	if err != nil {
		return 0, err
	}
	g.Stream.Launch(&device.Fill{Dst: one, N: n, Value: 1})
	var ops []device.Op
	for range c.GraphOps {
		ops = append(ops, &device.ReduceSum{Srcs: []device.Tensor{counter, one}, Dst: counter, N: n})
	}
	for rep := range repetitions {
		if err := g.Stream.Sync(); err != nil {
			return 0, err
		}
		began := time.Now()
		l.LaunchAll(ops)
		if err := g.Stream.Sync(); err != nil {
			return 0, err
		}
		took := time.Since(began).Seconds() / float64(len(ops))
		if rep >= 2 && (each == 0 || took < each) { // the graph is replayed from the third launch on
			each = took
		}
		g.Stream.Launch(&device.Copy{Src: counter, Dst: back, N: n})
		if err := g.Stream.Sync(); err != nil {
			return 0, err
		}
		want := float32((rep + 1) * len(ops))
		for i, x := range back.F32() {
			if x != want {
				c.fail("graphs %v, repetition %d: element %d is %v, want %v", graphs, rep+1, i, x, want)
				break
			}
		}
	}
	return each, nil
}
