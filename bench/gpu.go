package bench

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

// gpuKind is the device.Info.Kind of a GPU.
const gpuKind = "cuda"

// onGPU reports whether a device is a GPU. A GPU has discrete memory and no compute
// threads, and implements Limits only when wrapped by OnGPU.
func onGPU(i device.Info) bool { return i.Kind == gpuKind }

// TimedStream is a stream that can measure elapsed device time, as the streams of package
// cuda do.
type TimedStream interface {
	device.Stream
	Time(f func()) (time.Duration, error)
}

// GPUSizes are the problem sizes for measuring a GPU's peak FLOP/s and bandwidth. They are
// reduced if the GPU has too little free memory.
type GPUSizes struct {
	Edge int   // M, N and K of the square GEMM
	Copy int64 // bytes to copy; must exceed the GPU's caches
}

// WholeGPU holds problem sizes that saturate a real GPU.
var WholeGPU = GPUSizes{Edge: 8192, Copy: 1 << 30}

// maxSizeDivisor is the largest factor by which GPUSizes are reduced to fit in memory.
const maxSizeDivisor = 8

// GPU wraps a CUDA device to measure its peak FLOP/s with cuBLAS GEMMs and its bandwidth
// with device-to-device copies, on a dedicated stream.
type GPU struct {
	device.Device
	Stream   TimedStream
	sizes    GPUSizes
	held     []device.Buffer
	patterns map[device.DType]device.Tensor // random source data for Random, in pinned memory
}

// OnGPU wraps an open device of package cuda and takes ownership of it: closing the GPU
// closes the device, and so does an error.
func OnGPU(d device.Device, s GPUSizes) (*GPU, error) {
	stream, ok := d.NewStream("measuring").(TimedStream)
	if !ok {
		return nil, errors.Join(fmt.Errorf("bench: device %s cannot time its streams", d.Info().Name), d.Close())
	}
	return &GPU{Device: d, Stream: stream, sizes: s, patterns: map[device.DType]device.Tensor{}}, nil
}

// Runs returns an error if the GPU does not support op. Package fsdp calls it to validate plans.
func (g *GPU) Runs(op device.Op) error {
	if d, ok := g.Device.(interface{ Runs(device.Op) error }); ok {
		return d.Runs(op)
	}
	return cuda.Runs(op)
}

// Room reports the GPU's memory usage.
func (g *GPU) Room() (cuda.Room, error) {
	r, ok := g.Device.(interface{ Room() (cuda.Room, error) })
	if !ok {
		return cuda.Room{}, fmt.Errorf("bench: device %s does not report its memory use", g.Info().Name)
	}
	return r.Room()
}

// Local allocates a tensor in GPU memory. It stays valid until Release or Close.
func (g *GPU) Local(typ device.DType, n int) (device.Tensor, error) {
	b, err := g.Alloc(max(1, int64(n)*typ.Size()), device.Local)
	if err != nil {
		return device.Tensor{}, err
	}
	g.held = append(g.held, b)
	return b.In(typ, 0, int64(n)), nil
}

// Release frees all tensors allocated by Local.
func (g *GPU) Release() (err error) {
	for _, b := range g.held {
		err = errors.Join(err, g.Free(b))
	}
	g.held = nil
	return err
}

// Pinned allocates a tensor in pinned host memory. It stays valid until Close.
func (g *GPU) Pinned(typ device.DType, n int) (device.Tensor, error) {
	b, err := g.Alloc(int64(n)*typ.Size(), device.Pinned)
	if err != nil {
		return device.Tensor{}, err
	}
	return b.In(typ, 0, int64(n)), nil
}

// patternLen is the period of the random fill pattern, in elements. It is prime so that
// matrix rows differ.
const patternLen = 65521

// pattern holds normally distributed values, rounded to bf16 so that they are identical in
// f32 and bf16.
var pattern = sync.OnceValue(func() []float32 {
	rng, list := rand.New(rand.NewPCG(1, 2)), make([]float32, patternLen)
	for i := range list {
		list[i] = device.FromBF16(device.ToBF16(float32(rng.NormFloat64())))
	}
	return list
})

// At returns element i of any tensor filled by GPU.Random.
func At(i int) float64 { return float64(pattern()[i%patternLen]) }

// Random fills an f32 or bf16 tensor with a fixed sequence of normally distributed values;
// see At.
func (g *GPU) Random(t device.Tensor) error {
	p, ok := g.patterns[t.Type]
	if !ok {
		var err error
		if p, err = g.Pinned(t.Type, patternLen); err != nil {
			return err
		}
		for i, x := range pattern() {
			if t.Type == device.BF16 {
				p.BF16()[i] = device.ToBF16(x)
			} else {
				p.F32()[i] = x
			}
		}
		g.patterns[t.Type] = p
	}
	// Copy one period of the pattern from the host, then keep doubling it on the device.
	n := min(int64(patternLen), t.Len)
	g.Stream.Launch(&device.Copy{Src: p.Slice(0, n), Dst: t.Slice(0, n), N: int(n)})
	for done := n; done < t.Len; {
		n := min(done/patternLen*patternLen, t.Len-done)
		g.Stream.Launch(&device.Copy{Src: t.Slice(0, n), Dst: t.Slice(done, n), N: int(n)})
		done += n
	}
	return g.Stream.Sync()
}

// maxLaunches caps back-to-back launches of an operation. If the device's queue filled up,
// the timing would measure launch overhead.
const maxLaunches = 500

// Seconds returns the GPU time of one launch of op. It launches op repeatedly for about d,
// and at least once.
func (g *GPU) Seconds(op device.Op, d time.Duration) (float64, error) {
	if _, err := timeIn(g.Stream, func() { g.Stream.Launch(op) }); err != nil { // warmup: loads the kernel
		return 0, err
	}
	return timeOf(g.Stream, op, func(once float64) int { return min(max(int(d.Seconds()/tries/once), 1), maxLaunches) })
}

// Square returns an n×n×n GEMM on random inputs. Its tensors are allocated with Local.
func (g *GPU) Square(typ device.DType, n int) (*device.MatMul, error) {
	o := &device.MatMul{M: n, N: n, K: n, TransB: true}
	for _, t := range []*device.Tensor{&o.A, &o.B, &o.C} {
		var err error
		if *t, err = g.Local(typ, n*n); err != nil {
			return nil, err
		}
	}
	return o, errors.Join(g.Random(o.A), g.Random(o.B))
}

// Multiplying returns the FLOP/s of a large GEMM, measured for about d.
func (g *GPU) Multiplying(typ device.DType, d time.Duration) (float64, error) {
	return g.shrinkToFit(func(divisor int) (float64, error) {
		o, err := g.Square(typ, g.sizes.Edge/divisor)
		if err != nil {
			return 0, err
		}
		t, err := g.Seconds(o, d)
		return float64(o.Cost().FLOPs) / t, err
	})
}

// Copying returns the bandwidth of a large device-to-device copy in bytes/s, counting both
// reads and writes, measured for about d.
func (g *GPU) Copying(d time.Duration) (float64, error) {
	return g.shrinkToFit(func(divisor int) (float64, error) {
		o := &device.Copy{N: int(g.sizes.Copy/4) / divisor}
		for _, t := range []*device.Tensor{&o.Src, &o.Dst} {
			var err error
			if *t, err = g.Local(device.F32, o.N); err != nil {
				return 0, err
			}
		}
		if err := g.Random(o.Src); err != nil {
			return 0, err
		}
		t, err := g.Seconds(o, d)
		return float64(o.Cost().Bytes) / t, err
	})
}

// shrinkToFit calls measure with size divisors 1, 2, 4, ... until it no longer runs out of
// GPU memory, up to maxSizeDivisor.
func (g *GPU) shrinkToFit(measure func(divisor int) (float64, error)) (float64, error) {
	for divisor := 1; ; divisor *= 2 {
		held := len(g.held)
		rate, err := measure(divisor)
		for _, b := range g.held[held:] {
			err = errors.Join(err, g.Free(b))
		}
		g.held = g.held[:held]
		var e *cuda.Error
		if err == nil || divisor == maxSizeDivisor || !errors.As(err, &e) || e.Code != outOfMemory {
			return rate, err
		}
	}
}

// outOfMemory is CUDA_ERROR_OUT_OF_MEMORY.
const outOfMemory = 2

// PeakFLOPS implements Limits.
func (g *GPU) PeakFLOPS(typ device.DType, d time.Duration) float64 {
	rate, err := g.Multiplying(typ, d)
	if err != nil {
		return 0
	}
	return rate
}

// CopyBandwidth implements Limits.
func (g *GPU) CopyBandwidth(d time.Duration) float64 {
	rate, err := g.Copying(d)
	if err != nil {
		return 0
	}
	return rate
}

// TriadBandwidth implements Limits. It returns 0 because no GPU operation computes a STREAM triad.
func (g *GPU) TriadBandwidth(time.Duration) float64 { return 0 }
