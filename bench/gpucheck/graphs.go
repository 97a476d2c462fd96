package gpucheck

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

// listLauncher is a stream that launches a list of operations in one call, as package cuda's streams do.
type listLauncher interface{ LaunchAll(ops []device.Op) }

// graphs measures launch overhead by running a list of tiny operations with and without CUDA graphs, and
// then the memory of graphs.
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
	return c.measureGraphMemory()
}

// measureGraphMemory captures copies of a list of operations, and reports the GPU memory that they take.
func (c *check) measureGraphMemory() (err error) {
	const n, copies = 256, 100 // at full size, as many nodes as a vision encoder may have
	g, err := c.onGPU(cuda.Options{Graphs: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	x, err := g.Local(device.F32, n)
	if err != nil {
		return err
	}
	g.Stream.Launch(&device.Fill{Dst: x, N: n})
	ops := slices.Repeat([]device.Op{&device.ReduceSum{Srcs: []device.Tensor{x, x}, Dst: x, N: n}}, copies*c.GraphOps)
	var after [2]cuda.Room // a list is captured at its second launch
	for launch := range after {
		for list := range slices.Chunk(ops, c.GraphOps) {
			g.Stream.(listLauncher).LaunchAll(list) // timeOpList has checked the type
		}
		if err := g.Stream.Sync(); err != nil {
			return err
		}
		if after[launch], err = memoryUse(g.Device); err != nil {
			return err
		}
	}
	t := c.table("GPU memory of CUDA graphs", Column{"nodes", Count}, Column{"memory", Byte}, Column{"per node", Byte})
	t.Note = "The memory plan leaves graphs to its margin. A vision encoder's graphs have at most 20,000 nodes."
	used := float64(max(after[0].Unused-after[1].Unused, 0))
	t.add(float64(len(ops)), used, used/float64(len(ops)))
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
