//go:build sim && cgo && linux

package cuda_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// simulated returns the GPUs of a simulated machine. At cleanup it closes them, and fails the test
// on any leak, fault or rejected API call.
func simulated(t *testing.T, gpus int, c sim.Config, o cuda.Options) []device.Device {
	t.Helper()
	_, devices := simulatedMachine(t, gpus, c, o)
	return devices
}

// simulatedMachine is like simulated, and also returns the machine.
func simulatedMachine(t *testing.T, gpus int, c sim.Config, o cuda.Options) (m *sim.Machine, devices []device.Device) {
	t.Helper()
	for range gpus {
		c.Devices = append(c.Devices, sim.L4())
	}
	m, err := sim.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		m.Wait()
		for _, f := range m.Faults() {
			t.Error(f)
		}
		for _, what := range append(m.Leaks(), m.Refused()...) {
			t.Error(what)
		}
		m.Close()
	})
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	if err != nil {
		t.Fatal(err)
	}
	for n := range gpus {
		o.Ordinal = n
		d, err := cuda.New(driver, o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		})
		devices = append(devices, d)
	}
	return m, devices
}

// moveToDevice returns a copy of op whose operands are in device memory, and functions that upload
// and download them. Aliased operands stay aliased. Some operands are randomly aligned only to
// their element size.
func moveToDevice(t *testing.T, d device.Device, rng *rand.Rand, op device.Op) (onDevice device.Op, to, from func(device.Stream)) {
	t.Helper()
	onDevice = device.Clone(op)
	type pair struct {
		host   device.Tensor
		staged device.Buffer
		dev    device.Tensor
	}
	pairs := map[device.Addr]pair{}
	alloc := func(size int64, in device.Memory) device.Buffer {
		b, err := d.Alloc(size, in)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := d.Free(b); err != nil {
				t.Error(err)
			}
		})
		return b
	}
	for _, o := range device.Operands(onDevice) {
		host := *o.T
		p, ok := pairs[host.Addr]
		if !ok {
			off := host.Type.Size() * int64(rng.IntN(2))
			if opcheck.NeedsAlignment(op) {
				off = 0
			}
			size := max(1, host.Bytes())
			p = pair{host, alloc(size, device.Pinned), alloc(size+off, device.Local).In(host.Type, off, host.Len)}
			pairs[host.Addr] = p
		}
		o.T.Addr = p.dev.Addr
	}
	to = func(s device.Stream) {
		for _, p := range pairs {
			copy(p.staged.Host, optest.Bytes(p.host))
			s.Launch(&device.Copy{Src: p.staged.In(p.host.Type, 0, p.host.Len), Dst: p.dev, N: int(p.host.Len)})
		}
	}
	from = func(s device.Stream) {
		for _, p := range pairs {
			s.Launch(&device.Copy{Src: p.dev, Dst: p.staged.In(p.host.Type, 0, p.host.Len), N: int(p.host.Len)})
		}
		if err := s.Sync(); err != nil {
			t.Error(err)
			return
		}
		for _, p := range pairs {
			copy(optest.Bytes(p.host), p.staged.Host)
		}
	}
	return onDevice, to, from
}

// lacksKernel reports whether op has a head size without a kernel, the only test
// case that the GPU may reject.
func lacksKernel(op device.Op) bool {
	var size int
	switch o := op.(type) {
	case *device.Attention:
		size = o.HeadSize
	case *device.AttentionBackward:
		size = o.HeadSize
	case *device.AttentionDecode:
		size = o.HeadSize
	default:
		return optest.UnsupportedDeltaRule(op)
	}
	return size != 64 && size != 128 && size != 256
}

// Without FULL=1, each operation gets two random cases per type. The kernels part of gpucheck's
// TestReportOnSimulatedGPUsMatchesGolden compares four more.
func TestOperationsMatchReferenceOnSimulatedGPU(t *testing.T) {
	rng := optest.Rand(t)
	d := simulated(t, 1, sim.Config{Seed: rng.Uint64(), Pause: 100 * time.Microsecond}, cuda.Options{})[0]
	s := d.NewStream("compute")
	ran, rejected := map[string]int{}, map[string]int{}
	types := []device.DType{device.F32, device.BF16}
	for i := range 20 { // repeat, so that each operation gets a shape that its kernels support
		if i > 1 && len(ran) == len(device.Ops()) {
			break
		}
		typ, before := types[i%2], maps.Clone(ran)
		for _, c := range optest.Cases(t, rng, typ) {
			name := device.Name(c.Op)
			if i > 1 && ran[name] > 0 || ran[name]-before[name] == 2 && !testtier.IsFull() {
				continue
			}
			t.Run(fmt.Sprintf("%v/%s", typ, c.Name), func(t *testing.T) {
				memory := optest.NewMemory(t, rng)
				want := memory.Clone(c.Op)
				bounds := memory.Bounds(want)
				want.Reference()
				got := memory.Clone(c.Op)
				onDevice, to, from := moveToDevice(t, d, rng, got)
				to(s)
				s.Launch(onDevice)
				err := s.Sync()
				if lacksKernel(c.Op) {
					if err == nil || !strings.HasPrefix(err.Error(), "stream compute: cuda: "+name+": ") {
						t.Fatalf("got %v, want an error that names %s", err, name)
					}
					rejected[name]++
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				from(s)
				if err := optest.Compare(got, want, bounds); err != nil {
					t.Error(err)
				}
				ran[name]++
			})
		}
	}
	for _, op := range device.Ops() {
		switch name := device.Name(op); {
		case ran[name] == 0:
			t.Errorf("no %s ran, and %d were refused", name, rejected[name])
		case rejected[name] > 0:
			t.Logf("%d of %d %s were refused by name", rejected[name], rejected[name]+ran[name], name)
		}
	}
}

func TestStreamsAreOrderedByEventsOnSimulatedGPUs(t *testing.T) {
	rng := optest.Rand(t)
	var all sync.WaitGroup
	for n, d := range simulated(t, 2, sim.Config{Seed: rng.Uint64(), Pause: time.Millisecond}, cuda.Options{}) {
		all.Go(func() {
			if err := relay(d); err != nil {
				t.Errorf("device %d: %v", n, err)
			}
		})
	}
	all.Wait()
}

// relay repeatedly writes a value on one stream and copies it on another, ordered only by events,
// and checks that the latest value arrives.
func relay(d device.Device) error {
	a := d.NewStream("a")
	b := d.NewStream("b")
	e := d.NewEvent()
	const n = 1000
	buffer, err := d.Alloc(8*n, device.Local)
	if err != nil {
		return err
	}
	host, err := d.Alloc(4*n, device.Pinned)
	if err != nil {
		return err
	}
	first := buffer.In(device.F32, 0, n)
	second := buffer.In(device.F32, 4*n, n)
	back := host.In(device.F32, 0, n)
	for i := range 20 {
		b.Record(e)
		a.Wait(e)
		a.Launch(&device.Fill{Dst: first, N: n, Value: float32(i)})
		a.Record(e)
		b.Wait(e)
		b.Launch(&device.Copy{Src: first, Dst: second, N: n})
		b.Launch(&device.Copy{Src: second, Dst: back, N: n})
		if err := errors.Join(b.Sync(), a.Sync()); err != nil {
			return err
		}
		if !e.Done() || back.F32()[0] != float32(i) || back.F32()[n-1] != float32(i) {
			return fmt.Errorf("turn %d: %v", i, back.F32()[n-1])
		}
	}
	return nil
}

func TestGPUFaultIsReportedWithoutHanging(t *testing.T) {
	m, err := sim.Start(sim.Config{Devices: []sim.Device{sim.L4()}})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	if err != nil {
		t.Fatal(err)
	}
	d, err := cuda.New(driver, cuda.Options{})
	if err != nil {
		t.Fatal(err)
	}
	const n = 1000
	b, err := d.Alloc(12*n, device.Local)
	if err != nil {
		t.Fatal(err)
	}
	x := func(i int64) device.Tensor { return b.In(device.F32, 4*n*i, n) }
	other := d.NewStream("other")
	s := d.NewStream("compute")
	e := d.NewEvent()
	release := m.Hold()
	s.Launch(&device.Fill{Dst: x(0), N: n})
	s.Launch(&device.SwiGLU{Gate: x(0), Up: x(1), Out: x(2), N: n})
	s.Record(e)
	other.Wait(e)
	if err := d.Free(b); err != nil { // a deliberate use-after-free: queued work uses b
		t.Fatal(err)
	}
	release()
	err = s.Sync()
	var cudaErr *cuda.Error
	if !errors.As(err, &cudaErr) || cudaErr.Code != 700 || !strings.HasPrefix(err.Error(), "stream compute: cu") ||
		!strings.Contains(err.Error(), "this stream had started 2 operations, Fill to SwiGLU; ") {
		t.Error(err)
	}
	if err := other.Sync(); err == nil {
		t.Error("another stream of a device that is lost has no error")
	}
	s.Launch(&device.Fill{Dst: x(0), N: n})
	s.Record(e)
	if err := s.Sync(); err == nil || !e.Done() {
		t.Errorf("%v, done %v", err, e.Done())
	}
	if err := d.Close(); err == nil {
		t.Error("a device that is lost closes without an error")
	}
	if len(m.Faults()) == 0 {
		t.Error("the simulator found no fault")
	}
}

func TestGraphReplayMatchesOperationsOnSimulatedGPU(t *testing.T) {
	d := simulated(t, 1, sim.Config{Pause: 100 * time.Microsecond}, cuda.Options{Graphs: true})[0]
	const n = 1000
	b, err := d.Alloc(12*n, device.Local)
	if err != nil {
		t.Fatal(err)
	}
	host, err := d.Alloc(4*n, device.Pinned)
	if err != nil {
		t.Fatal(err)
	}
	x := func(i int64) device.Tensor { return b.In(device.F32, 4*n*i, n) }
	back := host.In(device.F32, 0, n)
	s := d.NewStream("compute")
	// Each run of the list increments the result by 1.
	s.Launch(&device.Fill{Dst: x(1), N: n, Value: 1})
	ops := []device.Op{
		&device.ReduceSum{Srcs: []device.Tensor{x(0), x(1)}, Dst: x(2), N: n},
		&device.Copy{Src: x(2), Dst: x(0), N: n},
		&device.Copy{Src: x(0), Dst: back, N: n},
	}
	for turn := range 5 {
		launchAll(s, ops)
		if err := s.Sync(); err != nil {
			t.Fatal(err)
		}
		if got := back.F32(); got[0] != float32(turn+1) || got[n-1] != float32(turn+1) {
			t.Fatalf("turn %d: %v and %v", turn, got[0], got[n-1])
		}
	}
}

// Free destroys all CUDA graphs. It must not block while a launched graph is stalled, as it would
// be behind a hung collective, and that graph must still complete.
func TestFreeDoesNotWaitForRunningGraph(t *testing.T) {
	machine, devices := simulatedMachine(t, 1, sim.Config{}, cuda.Options{Graphs: true})
	d := devices[0]
	const n = 1000
	b, err := d.Alloc(8*n, device.Local)
	if err != nil {
		t.Fatal(err)
	}
	other, err := d.Alloc(8, device.Local)
	if err != nil {
		t.Fatal(err)
	}
	host, err := d.Alloc(4*n, device.Pinned)
	if err != nil {
		t.Fatal(err)
	}
	x := func(i int64) device.Tensor { return b.In(device.F32, 4*n*i, n) }
	s := d.NewStream("compute")
	s.Launch(&device.Fill{Dst: x(1), N: n, Value: 1})
	ops := []device.Op{
		&device.ReduceSum{Srcs: []device.Tensor{x(0), x(1)}, Dst: x(0), N: n},
		&device.Copy{Src: x(0), Dst: host.In(device.F32, 0, n), N: n},
	}
	for range 3 {
		launchAll(s, ops)
	}
	if err := s.Sync(); err != nil {
		t.Fatal(err)
	}
	release := machine.Hold()
	launchAll(s, ops)
	if err := d.Free(other); err != nil {
		t.Error(err)
	}
	release()
	launchAll(s, ops)
	if err := s.Sync(); err != nil {
		t.Fatal(err)
	}
	if got := host.In(device.F32, 0, n).F32(); got[0] != 5 || got[n-1] != 5 {
		t.Errorf("%v and %v after five runs", got[0], got[n-1])
	}
}

// launchAll launches ops with LaunchAll if the stream supports it, and otherwise one by one.
func launchAll(s device.Stream, ops []device.Op) {
	if l, ok := s.(interface{ LaunchAll([]device.Op) }); ok {
		l.LaunchAll(ops)
		return
	}
	for _, op := range ops {
		s.Launch(op)
	}
}

// linearLayerGEMMs returns every form of GEMM that a linear layer uses. One has more rows than a
// single bias broadcast covers.
func linearLayerGEMMs(memory optest.Memory, rng *rand.Rand, operands, result device.DType) map[string]*device.MatMul {
	size := func() int { return 1 + rng.IntN(150) }
	out, in := size(), size()
	forms := map[string]*device.MatMul{
		"forward":                          {M: size(), N: out, K: in, TransB: true},
		"forward with a bias":              {M: size(), N: out, K: in, TransB: true},
		"forward of many rows with a bias": {M: 8192 + size(), N: 3, K: 2, TransB: true},
		"a bias and no transpose":          {M: size(), N: out, K: in},
		"a bias and A transposed":          {M: size(), N: out, K: in, TransA: true},
		"gradient of the input":            {M: size(), N: in, K: out},
		"gradient of the input, added":     {M: size(), N: in, K: out, Accumulate: true},
		"gradient of the weights":          {M: out, N: in, K: size(), TransA: true},
		"gradient of the weights, added":   {M: out, N: in, K: size(), TransA: true, Accumulate: true},
		"forward, added":                   {M: size(), N: out, K: in, TransB: true, Accumulate: true},
		"of one element":                   {M: 1, N: 1, K: 1},
		"an MLP of Qwen2.5-VL with a bias": {M: 4, N: 3420, K: 8, TransB: true},
		"gradient of a patch projection":   {M: 8, N: 1176, K: 4, TransA: true, Accumulate: true},
	}
	for name, o := range forms {
		o.A, o.B = memory.Normal(operands, o.M*o.K, 0, 1), memory.Normal(operands, o.K*o.N, 0, 1)
		o.C = memory.Blank(result, o.M*o.N)
		if o.Accumulate {
			o.C = memory.Normal(result, o.M*o.N, 0, 1)
		}
		if strings.Contains(name, "bias") {
			o.Bias = memory.Normal(operands, o.N, 0, 1)
		}
	}
	return forms
}

// The GEMMs run one by one, then as a list, and then twice as a CUDA graph. All runs must be
// bit-identical.
func TestGEMMsMatchReferenceOnSimulatedGPU(t *testing.T) {
	rng := optest.Rand(t)
	d := simulated(t, 1, sim.Config{Seed: rng.Uint64(), Pause: 100 * time.Microsecond}, cuda.Options{Graphs: true})[0]
	s := d.NewStream("compute")
	for _, types := range [][2]device.DType{{device.F32, device.F32}, {device.BF16, device.BF16}, {device.BF16, device.F32}} {
		t.Run(fmt.Sprintf("%v to %v", types[0], types[1]), func(t *testing.T) {
			memory := optest.NewMemory(t, rng)
			var list []device.Op
			var compare []func(turn string)
			var uploads, downloads []func(device.Stream)
			for name, op := range linearLayerGEMMs(memory, rng, types[0], types[1]) {
				want, got := memory.Clone(op), memory.Clone(op)
				bounds := memory.Bounds(want)
				want.Reference()
				onDevice, to, from := moveToDevice(t, d, rng, got)
				var first []byte
				list = append(list, onDevice)
				uploads = append(uploads, to)
				downloads = append(downloads, from)
				compare = append(compare, func(turn string) {
					if err := optest.Compare(got, want, bounds); err != nil {
						t.Errorf("%s, %s: %v", name, turn, err)
					}
					bits := optest.Bytes(got.(*device.MatMul).C)
					if first == nil {
						first = bytes.Clone(bits)
					} else if !bytes.Equal(first, bits) {
						t.Errorf("%s, %s: other bits than the first time", name, turn)
					}
					// Restore C, so that accumulating GEMMs start from the same values.
					copy(bits, optest.Bytes(op.C))
				})
			}
			for _, turn := range []string{"one by one", "as a list", "as a graph", "as a graph again"} {
				for _, to := range uploads {
					to(s)
				}
				if turn == "one by one" {
					for _, op := range list {
						s.Launch(op)
					}
				} else {
					launchAll(s, list)
				}
				for i, from := range downloads {
					from(s)
					compare[i](turn)
				}
			}
		})
	}
}
