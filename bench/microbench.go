package bench

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// minDuration is how long an operation is launched back to back, so that timer resolution
// and launch overhead are negligible.
const minDuration = 5 * time.Millisecond

// measureAlone times each operation in isolation, once per round. A round runs all
// operations in order and measures peak FLOP/s between them, so that a transient slowdown
// affects only one sample of each operation.
func measureAlone(ctx context.Context, dev device.Device, stream device.Stream, plan *fsdp.Plan, ops []*operation, g gauge, rounds int) error {
	fillTensor := fillHost
	if gpu, ok := dev.(*GPU); ok {
		fillTensor = gpu.Random
	}
	for range rounds {
		before := g.all()
		for _, o := range ops {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := fill(plan, o.op, fillTensor); err != nil {
				return err
			}
			// Cap at 1,000 launches so that the device's queue does not fill up.
			t, err := timeOf(stream, o.op, func(once float64) int { return min(1+int(minDuration.Seconds()/once), 1000) })
			if err != nil {
				return err
			}
			after := g.peaks(before)
			limit, _ := meanRates(before, after).limit(o.typ, o.op.Cost())
			o.alone, o.aloneShare = append(o.alone, t), append(o.aloneShare, limit/t)
			before = after
		}
	}
	return nil
}

// tries is how many times an operation is timed per round. The fastest time is kept, as
// for peak FLOP/s, because slower ones were interrupted.
const tries = 3

// timeOf returns the best time of one launch of op with warm caches, in seconds. launches
// maps the time of a first launch to the number of launches per try.
func timeOf(stream device.Stream, op device.Op, launches func(once float64) int) (float64, error) {
	run := func(n int) (float64, error) {
		seconds, err := timeIn(stream, func() {
			for range n {
				stream.Launch(op)
			}
		})
		return seconds / float64(n), err
	}
	best, err := run(1) // the first launch has cold caches, so it is rarely the best
	n := launches(best)
	for range tries {
		if err != nil {
			break
		}
		var t float64
		t, err = run(n)
		best = min(best, t)
	}
	return best, err
}

// fill overwrites op's transient float inputs with normal values. Later operations have
// reused their memory, possibly with another dtype, and the leftover bits may be values
// that are slow to compute with, such as denormals.
func fill(plan *fsdp.Plan, op device.Op, fillTensor func(device.Tensor) error) error {
	for _, o := range device.Operands(op) {
		if o.Access&device.Read == 0 || o.T.Buf == 0 || plan.Buffers[o.T.Buf-1].Lasts {
			continue
		}
		if typ := o.T.Type; typ == device.F32 || typ == device.BF16 {
			if err := fillTensor(*o.T); err != nil {
				return err
			}
		}
	}
	return nil
}

// fillHost fills an f32 or bf16 tensor in host memory with normally distributed values.
func fillHost(t device.Tensor) error {
	if t.Type == device.BF16 {
		repeat(t.BF16(), normalsBF16)
	} else {
		repeat(t.F32(), normals)
	}
	return nil
}

// repeat fills dst with copies of pattern.
func repeat[E any](dst, pattern []E) {
	for len(dst) > 0 {
		dst = dst[copy(dst, pattern):]
	}
}

// normals and normalsBF16 are the normally distributed values that fillHost repeats.
var normals, normalsBF16 = func() (f []float32, b []uint16) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 1 << 12 {
		f = append(f, float32(rng.NormFloat64()))
		b = append(b, device.ToBF16(f[len(f)-1]))
	}
	return f, b
}()
