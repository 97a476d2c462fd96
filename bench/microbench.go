package bench

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
)

// minDuration is how long an operation is launched back to back, so that timer resolution
// and launch overhead are negligible.
const minDuration = 5 * time.Millisecond

// measureAlone times each operation in isolation, once per round. A round runs all
// operations in order and measures peak FLOP/s between them, so that a transient slowdown
// affects only one sample of each operation.
func measureAlone(
	ctx context.Context, dev device.Device, stream device.Stream, plan *fsdp.Plan, ops []*operation, g gauge, rounds int,
) error {
	refill := func(plan *fsdp.Plan, op device.Op) error { return fill(plan, op, fillHost, fillHostIndices) }
	if gpu, ok := dev.(*GPU); ok {
		refill = gpu.Refill
	}
	for range rounds {
		before := g.all()
		for _, o := range ops {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := refill(plan, o.op); err != nil {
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
// that are slow to compute with, such as denormals. Transient indices get a balanced routing.
func fill(plan *fsdp.Plan, op device.Op, floats func(device.Tensor) error, indices func(device.Tensor, func(i int) int32) error) error {
	for _, o := range device.Operands(op) {
		unset := o.T.Type == device.I32 && opcheck.LacksIndices(op)
		if o.Access&device.Read == 0 || o.T.Buf == 0 || plan.Buffers[o.T.Buf-1].Lasts && !unset {
			continue
		}
		var err error
		switch o.T.Type {
		case device.F32, device.BF16:
			err = floats(*o.T)
		case device.I32:
			err = indices(*o.T, func(i int) int32 { return opcheck.BalancedIndex(op, o.Name, i) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Refill gives op, an operation of plan that an engine has bound, valid inputs in place of those
// whose memory its step has reused. It can then be repeated alone.
func (g *GPU) Refill(plan *fsdp.Plan, op device.Op) error {
	return fill(plan, op, g.Random, func(t device.Tensor, index func(i int) int32) (err error) {
		staged, err := g.Alloc(t.Bytes(), device.Pinned)
		if err != nil {
			return err
		}
		host := staged.In(device.I32, 0, t.Len)
		if err = fillHostIndices(host, index); err == nil {
			g.Stream.Launch(&device.Copy{Src: host, Dst: t, N: int(t.Len)})
		}
		return errors.Join(err, g.Stream.Sync(), g.Free(staged))
	})
}

func fillHostIndices(t device.Tensor, index func(i int) int32) error {
	for i := range t.I32() {
		t.I32()[i] = index(i)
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
