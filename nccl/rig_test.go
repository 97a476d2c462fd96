//go:build sim && cgo && linux

package nccl_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/nccl"
)

// longTimeout is a timeout that no passing test reaches.
const longTimeout = 5 * time.Minute

// simMachine is the simulated machine that all tests share, because opening a GPU compiles every
// kernel.
type simMachine struct {
	m    *sim.Machine
	gpus []nccl.Device
}

// machine starts the shared machine on first use. After the last test it checks for leaks and
// faults.
var machine = sync.OnceValues(func() (s *simMachine, err error) {
	s = &simMachine{}
	s.m, err = sim.Start(sim.Config{Devices: []sim.Device{sim.L4(), sim.L4(), sim.L4(), sim.L4()}, Seed: 1, Pause: 50 * time.Microsecond})
	if err != nil {
		return nil, err
	}
	driver, err := cuda.OpenTable(s.m.Table(), nil)
	if err != nil {
		return nil, err
	}
	for n := range 4 {
		d, err := cuda.New(driver, cuda.Options{Ordinal: n})
		if err != nil {
			return nil, err
		}
		s.gpus = append(s.gpus, d.(nccl.Device))
	}
	afterAllTests = func() (code int) {
		fail := func(what any) { fmt.Println("FAIL:", what); code = 1 }
		for _, d := range s.gpus {
			if err := d.Close(); err != nil {
				fail(err)
			}
		}
		s.m.Wait()
		for _, f := range s.m.Faults() {
			fail(f)
		}
		for _, leak := range s.m.Leaks() {
			fail(leak)
		}
		s.m.Close()
		return code
	}
	return s, nil
})

// exchange returns an in-process ConnectSettings.Exchange for each of n ranks. If alter is set, it
// rewrites each rank's value.
func exchange(n int, alter func(rank int, value []byte) []byte) func(rank int) func(context.Context, []byte) ([][]byte, error) {
	values := make([][]byte, n)
	var mu sync.Mutex
	arrived := 0
	all := make(chan struct{})
	return func(rank int) func(context.Context, []byte) ([][]byte, error) {
		return func(ctx context.Context, value []byte) ([][]byte, error) {
			if alter != nil {
				value = alter(rank, value)
			}
			mu.Lock()
			values[rank] = value
			if arrived++; arrived == n {
				close(all)
			}
			mu.Unlock()
			select {
			case <-all:
				return values, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}
}

// run is a set of connected ranks on the shared machine.
type run struct {
	testing.TB
	*simMachine
	groups []*nccl.Groups // by rank
}

// library opens the shared machine's simulated NCCL.
func library(t testing.TB) (*nccl.Library, *simMachine) {
	t.Helper()
	s, err := machine()
	if err != nil {
		t.Fatal(err)
	}
	l, err := nccl.OpenTable(s.m.NCCLTable())
	if err != nil {
		t.Fatal(err)
	}
	return l, s
}

// connect connects n ranks in the given groups, which are closed at the end of the test.
func connect(t testing.TB, n int, groups [][]int, timeout time.Duration) *run {
	t.Helper()
	l, s := library(t)
	r := &run{TB: t, simMachine: s, groups: make([]*nccl.Groups, n)}
	ex := exchange(n, nil)
	errs := parallel(n, func(rank int) (err error) {
		r.groups[rank], err = l.Connect(t.Context(), groups, rank, nccl.ConnectSettings{
			Run: "run test, attempt 1", Deadline: timeout, Device: s.gpus[rank], Exchange: ex(rank),
		})
		return err
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(parallel(n, func(rank int) error { return r.groups[rank].Close() })...); err != nil {
			t.Error(err)
		}
	})
	return r
}

// parallel calls f concurrently for n ranks and returns their errors.
func parallel(n int, f func(rank int) error) []error {
	errs := make([]error, n)
	var all sync.WaitGroup
	for rank := range n {
		all.Go(func() { errs[rank] = f(rank) })
	}
	all.Wait()
	return errs
}

// allRanks returns the ranks 0 to n-1.
func allRanks(n int) (ranks []int) {
	for r := range n {
		ranks = append(ranks, r)
	}
	return ranks
}

// stagedTensor is a device tensor and its copy in pinned host memory.
type stagedTensor struct {
	onDevice device.Tensor
	host     device.Tensor
}

// alloc allocates a stagedTensor on a rank's GPU.
func (r *run) alloc(rank int, typ device.DType, n int64) stagedTensor {
	r.Helper()
	d := r.gpus[rank]
	var h stagedTensor
	for _, in := range []device.Memory{device.Local, device.Pinned} {
		b, err := d.Alloc(max(1, n*typ.Size()), in)
		if err != nil {
			r.Fatal(err)
		}
		r.Cleanup(func() {
			if err := d.Free(b); err != nil {
				r.Error(err)
			}
		})
		if h.onDevice.Absent() {
			h.onDevice = b.In(typ, 0, n)
		} else {
			h.host = b.In(typ, 0, n)
		}
	}
	return h
}

// set fills the host copy with f's values and launches its upload on s.
func (h stagedTensor) set(s device.Stream, f func(i int) float64) {
	for i := range int(h.host.Len) {
		put(h.host, i, f(i))
	}
	if h.host.Len > 0 {
		s.Launch(&device.Copy{Src: h.host, Dst: h.onDevice, N: int(h.host.Len)})
	}
}

// get downloads the tensor on s, waits for the stream and returns the values.
func (h stagedTensor) get(s device.Stream) ([]float64, error) {
	if h.host.Len > 0 {
		s.Launch(&device.Copy{Src: h.onDevice, Dst: h.host, N: int(h.host.Len)})
	}
	if err := s.Sync(); err != nil {
		return nil, err
	}
	list := make([]float64, h.host.Len)
	for i := range list {
		switch h.host.Type {
		case device.F32:
			list[i] = float64(h.host.F32()[i])
		case device.F64:
			list[i] = h.host.F64()[i]
		case device.I32:
			list[i] = float64(h.host.I32()[i])
		case device.BF16:
			list[i] = float64(device.FromBF16(h.host.BF16()[i]))
		}
	}
	return list, nil
}

// put sets element i of t to x, converted to t's type.
func put(t device.Tensor, i int, x float64) {
	switch t.Type {
	case device.F32:
		t.F32()[i] = float32(x)
	case device.F64:
		t.F64()[i] = x
	case device.I32:
		t.I32()[i] = int32(x)
	case device.BF16:
		t.BF16()[i] = device.ToBF16(float32(x))
	}
}

// launch binds a collective and launches it.
func launch(c collective.Comm, s device.Stream, op collective.Op) error {
	ops, err := c.Bind(op)
	if err != nil {
		return err
	}
	for _, o := range ops {
		s.Launch(o)
	}
	return nil
}

// withField returns a JSON handshake with one field replaced.
func withField(value []byte, key string, to any) []byte {
	var m map[string]any
	if err := json.Unmarshal(value, &m); err != nil {
		panic(err)
	}
	m[key] = to
	text, err := json.Marshal(m)
	if err != nil {
		panic(err)
	}
	return text
}
