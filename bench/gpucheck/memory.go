package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/nccl"
)

// memoryTolerance is the allowed difference between the summed components and the memory in use, relative to the
// latter.
const memoryTolerance = 0.05

// memory measures each component of a process's GPU memory overhead. It then reopens the device, trains a step, and
// checks that the overhead and the planned buffers add up to the memory in use.
func memory(ctx context.Context, c *check) error {
	library, err := c.NCCL()
	if err != nil {
		return err
	}
	overhead, err := c.overheads(ctx, library)
	if err != nil {
		return err
	}
	shape := c.Models[0]
	_, plan, err := shape.fit(overhead.total)
	if err != nil {
		return err
	}
	queues := map[fsdp.Stream]bool{fsdp.Computing: true}
	for _, prog := range plan.Programs() {
		for _, s := range prog.Steps {
			queues[s.Stream] = true
		}
	}
	t := c.table("GPU memory", Column{"component", Text}, Column{"memory", Byte}, Column{"source", Text})
	t.Note = "Components are measured one at a time; the total is measured on a reopened device after a training step. Other processes' memory is assumed constant. These communicators have one rank and no transport buffers; the mesh part includes those."
	var sum int64
	row := func(what, how string, bytes int64) {
		t.add(what, float64(bytes), how)
		sum += bytes
	}
	row("CUDA context and other processes", "measured", overhead.context)
	row("kernels", "measured", overhead.kernels)
	row("first stream and cuBLAS handle", "measured", overhead.firstStream)
	if more := len(queues) - 1; more > 0 {
		row(fmt.Sprintf("further streams and cuBLAS handles (%d)", more), "measured", int64(more)*overhead.stream)
	}
	row("first communicator", "measured", overhead.firstComm)
	row("second communicator", "measured", overhead.comm)
	arenas, _ := plan.Apart()
	row("planned buffers for "+shape.Model, "planned", arenas)
	used, byNVML, err := c.inUse(ctx, library, plan)
	if err != nil {
		return err
	}
	checkTotal := func(sum, used int64, source string) {
		off := math.Abs(float64(used-sum)) / float64(used)
		c.metric("memory off, "+source, off)
		if !(off <= memoryTolerance) {
			c.fail("the components add up to %s, but %s reports %s in use: a difference of %.1f %%, tolerance %.0f %%", text.Bytes(sum), source, text.Bytes(used), 100*off, 100*memoryTolerance)
		}
	}
	t.add("total", float64(sum), "")
	t.add("in use after a step (driver)", float64(used), "measured")
	checkTotal(sum, used, "the driver")
	if byNVML > 0 {
		t.add("reserved by the driver (counted by NVML only)", float64(overhead.reserved), "measured")
		t.add("in use after a step (NVML)", float64(byNVML), "measured")
		checkTotal(sum+overhead.reserved, byNVML, "NVML")
	}
	return nil
}

// usedByNVML returns the bytes in use on the first GPU according to NVML, or false if NVML does not report them.
func (c *check) usedByNVML() (int64, bool) {
	d, ok := c.state()
	if !ok {
		return 0, false
	}
	m, ok := d.Memory.Get()
	return m.Used, ok
}

// overheads holds a GPU's total memory and the size of each allocation outside the training plan, in bytes.
type overheads struct{ total, context, kernels, firstStream, stream, firstComm, comm, reserved int64 }

// memoryUse returns a device's total and free memory as the driver reports them.
func memoryUse(d device.Device) (cuda.Room, error) {
	r, ok := d.(memoryReporter)
	if !ok {
		return cuda.Room{}, errors.New("the device does not report its memory use")
	}
	return r.Room()
}

// trainingOptions are the device options of a training rank: high priority for the gather and reduce streams.
var trainingOptions = cuda.Options{Urgent: []string{"gather", "reduce"}}

// overheads creates two streams and two communicators, one at a time, and records the GPU memory that each takes.
func (c *check) overheads(ctx context.Context, library *nccl.Library) (p overheads, err error) {
	d, err := c.open(trainingOptions)
	if err != nil {
		return p, err
	}
	var joined []*nccl.Groups
	defer func() {
		for _, j := range joined {
			err = errors.Join(err, j.Close())
		}
		err = errors.Join(err, d.Close())
	}()
	r, err := memoryUse(d)
	if err != nil {
		return p, err
	}
	p.total, p.context, p.kernels = r.Total, r.Context, r.Kernels
	if used, ok := c.usedByNVML(); ok {
		p.reserved = used - (r.Total - r.Unused)
	}
	last := r.Unused
	add := func(into *int64, what func() error) error {
		if err := what(); err != nil {
			return err
		}
		r, err := memoryUse(d)
		*into, last = last-r.Unused, r.Unused
		return err
	}
	stream := func() error {
		g, err := onStream(d, c.Sizes)
		if err != nil {
			return err
		}
		return g.loadGEMMKernels()
	}
	communicator := func() error {
		j, err := singleRankComm(ctx, library, d)
		if err == nil {
			joined = append(joined, j)
		}
		return err
	}
	return p, errors.Join(add(&p.firstStream, stream), add(&p.stream, stream), add(&p.firstComm, communicator), add(&p.comm, communicator))
}

// loadGEMMKernels runs a small GEMM in each type, so that cuBLAS loads its kernels.
func (g *gpu) loadGEMMKernels() error {
	for _, typ := range []device.DType{device.F32, device.BF16} {
		o, err := g.Square(typ, 128)
		if err == nil {
			g.Stream.Launch(o)
			err = g.Stream.Sync()
		}
		if err = errors.Join(err, g.Release()); err != nil {
			return err
		}
	}
	return nil
}

// singleRankComm creates and connects an NCCL communicator with one rank.
func singleRankComm(ctx context.Context, library *nccl.Library, d device.Device) (*nccl.Groups, error) {
	n, err := ncclDevice(d)
	if err != nil {
		return nil, err
	}
	return library.Connect(ctx, [][]int{{0}}, 0, nccl.ConnectSettings{
		Run: "gpu-check", Deadline: collectiveTimeout, Device: n, Exchange: newRendezvous(1).exchange(0),
	})
}

// inUse trains one step of plan with two communicators open, as a rank of a multi-GPU run has. It returns the bytes in
// use according to the driver and to NVML (0 if unavailable).
func (c *check) inUse(ctx context.Context, library *nccl.Library, plan *fsdp.Plan) (used, byNVML int64, err error) {
	d, err := c.open(trainingOptions)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	for range 2 {
		j, err := singleRankComm(ctx, library, d)
		if err != nil {
			return 0, 0, err
		}
		defer func() { err = errors.Join(err, j.Close()) }()
	}
	t, err := newTrainer(plan, d, fsdp.Comms{})
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, t.engine.Close()) }()
	if _, err := t.step(); err != nil {
		return 0, 0, err
	}
	r, err := memoryUse(d)
	byNVML, _ = c.usedByNVML()
	return r.Total - r.Unused, byNVML, err
}
