//go:build sim && cgo && linux

package cuda_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// randomBiasGEMM returns a MatMul with a bias, of random shape and contents.
func randomBiasGEMM(memory optest.Memory, rng *rand.Rand, typ device.DType) *device.MatMul {
	size := func() int { return 1 + rng.IntN(90) }
	o := &device.MatMul{M: size(), N: size(), K: size(), TransB: rng.IntN(2) == 0}
	o.A, o.B = memory.Normal(typ, o.M*o.K, 0, 1), memory.Normal(typ, o.K*o.N, 0, 1)
	o.Bias, o.C = memory.Normal(typ, o.N, 0, 1), memory.Blank(typ, o.M*o.N)
	return o
}

// placeOnDevice returns a copy of host whose operands are in device memory, each off bytes past a
// 256-byte boundary, and functions that upload and download the operands.
func placeOnDevice(
	t *testing.T, d device.Device, host *device.MatMul, off int64,
) (onDevice *device.MatMul, upload, download func(device.Stream)) {
	t.Helper()
	onDevice = device.Clone(host).(*device.MatMul)
	size := int64(off)
	for _, o := range device.Operands(onDevice) {
		size += (o.T.Bytes() + 511) / 256 * 256
	}
	var both [2]device.Buffer
	for i, in := range []device.Memory{device.Local, device.Pinned} {
		b, err := d.Alloc(size, in)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := d.Free(b); err != nil {
				t.Error(err)
			}
		})
		both[i] = b
	}
	whole := func(b device.Buffer) device.Tensor { return b.In(device.BF16, 0, size/2) }
	host = device.Clone(host).(*device.MatMul)
	at, pairs := off, [][2]device.Tensor{}
	for i, o := range device.Operands(onDevice) {
		pairs = append(pairs, [2]device.Tensor{*device.Operands(host)[i].T, both[1].In(o.T.Type, at, o.T.Len)})
		*o.T = both[0].In(o.T.Type, at, o.T.Len)
		at += (o.T.Bytes() + 511) / 256 * 256
	}
	upload = func(s device.Stream) {
		for _, p := range pairs {
			copy(optest.Bytes(p[1]), optest.Bytes(p[0]))
		}
		s.Launch(&device.Copy{Src: whole(both[1]), Dst: whole(both[0]), N: int(size / 2)})
	}
	download = func(s device.Stream) {
		s.Launch(&device.Copy{Src: whole(both[0]), Dst: whole(both[1]), N: int(size / 2)})
		if err := s.Sync(); err != nil {
			t.Error(err)
		}
		for _, p := range pairs {
			copy(optest.Bytes(p[0]), optest.Bytes(p[1]))
		}
	}
	return onDevice, upload, download
}

// The simulated cuBLASLt has an algorithm only for 16-byte-aligned operands, so misaligned ones
// take the unfused path. Both paths round once, so they must be bit-identical and match the
// reference within its bounds. Call counts show which path ran, and that the heuristic runs once
// per shape. Each GEMM runs alone on two streams, in a list, and as a graph.
func TestFusedAndUnfusedGEMMBiasAreBitIdentical(t *testing.T) {
	rng := optest.Rand(t)
	machine, devices := simulatedMachine(t, 1, sim.Config{Seed: rng.Uint64(), Pause: 100 * time.Microsecond}, cuda.Options{Graphs: true})
	d := devices[0]
	s, other := d.NewStream("compute"), d.NewStream("other")
	memory := optest.NewMemory(t, rng)
	names := []string{"cublasLtMatmul", "cublasGemmEx", "cublasLtMatmulAlgoGetHeuristic"}
	for i := range 24 {
		typ := []device.DType{device.F32, device.BF16}[i%2]
		op := randomBiasGEMM(memory, rng, typ)
		t.Run(fmt.Sprintf("%v/%d × %d × %d", typ, op.M, op.N, op.K), func(t *testing.T) {
			want := memory.Clone(op)
			bounds := memory.Bounds(want)
			want.Reference()
			var bits []byte
			for _, path := range []struct {
				off   int64
				calls map[string]int // expected total calls of each function
			}{
				{0, map[string]int{names[0]: 4, names[1]: 0, names[2]: 1}},
				{16, map[string]int{names[0]: 4, names[1]: 0, names[2]: 0}}, // same shape, so the algorithm is cached
				{typ.Size(), map[string]int{names[0]: 0, names[1]: 2 * 4, names[2]: 1}},
			} {
				got := memory.Clone(op).(*device.MatMul)
				onDevice, upload, download := placeOnDevice(t, d, got, path.off)
				list := []device.Op{onDevice}
				before := machine.Calls(0)
				for run, start := range []func() device.Stream{
					func() device.Stream { s.Launch(onDevice); return s },
					func() device.Stream { other.Launch(onDevice); return other },
					func() device.Stream { launchAll(s, list); return s },
					func() device.Stream { launchAll(s, list); return s }, // the second launch captures the graph
					func() device.Stream { launchAll(s, list); return s },
				} {
					upload(s)
					if err := s.Sync(); err != nil {
						t.Fatal(err)
					}
					download(start())
					if err := optest.Compare(got, want, bounds); err != nil {
						t.Errorf("%d bytes off, turn %d: %v", path.off, run, err)
					}
					now := optest.Bytes(got.C)
					if bits == nil {
						bits = bytes.Clone(now)
					} else if !bytes.Equal(bits, now) {
						t.Errorf("%d bytes off, turn %d: other bits", path.off, run)
					}
					clear(optest.Bytes(got.C))
				}
				after := machine.Calls(0)
				for _, name := range names {
					if n := after[name] - before[name]; n != path.calls[name] {
						t.Errorf("%d bytes off: %d calls of %s, want %d", path.off, n, name, path.calls[name])
					}
				}
			}
		})
	}
}
