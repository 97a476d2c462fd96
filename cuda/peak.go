//go:build cgo && linux

package cuda

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// The range of sizes of the square GEMM that measures peak throughput. The largest that fits in
// memory is used.
const maxPeakSize, minPeakSize = 8192, 1024

// PeakFLOPS measures the GPU's GEMM throughput in FLOP/s for F32 or BF16, by repeating a large GEMM
// for about d. The inputs are random, because constant data draws less power and lets the clocks
// rise. It temporarily needs up to 768 MiB of GPU memory, and returns 0 on failure.
func (g *gpu) PeakFLOPS(typ device.DType, d time.Duration) float64 {
	for n := maxPeakSize; n >= minPeakSize; n /= 2 {
		rate, err := g.peak(typ, n, d)
		if e := (*Error)(nil); err == nil || !errors.As(err, &e) || e.Code != outOfMemory {
			return rate
		}
	}
	return 0
}

// peak measures the FLOP/s of a GEMM of n × n matrices.
func (g *gpu) peak(typ device.DType, n int, d time.Duration) (rate float64, err error) {
	var buffers []device.Buffer
	defer func() {
		for _, b := range buffers {
			err = errors.Join(err, g.Free(b))
		}
	}()
	tensor := func(elements int64, in device.Memory) (device.Tensor, error) {
		b, err := g.Alloc(elements*typ.Size(), in)
		if err != nil {
			return device.Tensor{}, err
		}
		buffers = append(buffers, b)
		return b.In(typ, 0, elements), nil
	}
	size, strip := int64(n)*int64(n), int64(n)*int64(min(n, 64))
	random, err := tensor(strip, device.Pinned)
	if err != nil {
		return 0, err
	}
	if err := fillRandom(random); err != nil {
		return 0, err
	}
	var m [3]device.Tensor
	for i := range m {
		if m[i], err = tensor(size, device.Local); err != nil {
			return 0, err
		}
	}
	g.peakMu.Lock()
	defer g.peakMu.Unlock()
	if g.peakStream == nil {
		g.peakStream = g.NewStream("measuring").(*stream) // streams are destroyed only with the device, so reuse this one
	}
	s := g.peakStream
	for _, factor := range m[:2] {
		for at := int64(0); at < size; at += strip {
			s.Launch(&device.Copy{Src: random, Dst: factor.Slice(at, strip), N: int(strip)})
		}
	}
	product := &device.MatMul{A: m[0], B: m[1], C: m[2], M: n, N: n, K: n}
	repeat := func(times int) (time.Duration, error) {
		return s.Time(func() {
			for range times {
				s.Launch(product)
			}
		})
	}
	if _, err := repeat(1); err != nil { // warm up, so that cuBLAS loads its kernel
		return 0, err
	}
	once, err := repeat(1)
	if err != nil {
		return 0, err
	}
	times := 1
	if once > 0 {
		times = int(min(max(d/once, 1), 1<<16))
	}
	took, err := repeat(times)
	if err != nil {
		return 0, err
	}
	if took <= 0 {
		return 0, fmt.Errorf("cuda: %s: the timer measured zero for %d GEMMs", g.name, times)
	}
	return 2 * float64(n) * float64(size) * float64(times) / took.Seconds(), nil
}

// fillRandom fills a host tensor with standard normal values.
func fillRandom(t device.Tensor) error {
	r := rand.New(rand.NewPCG(1, 2))
	switch t.Type {
	case device.F32:
		x := t.F32()
		for i := range x {
			x[i] = float32(r.NormFloat64())
		}
	case device.BF16:
		x := t.BF16()
		for i := range x {
			x[i] = device.ToBF16(float32(r.NormFloat64()))
		}
	default:
		return fmt.Errorf("cuda: cannot measure peak GEMM throughput for %s: only f32 and bf16 are supported", t.Type)
	}
	return nil
}
