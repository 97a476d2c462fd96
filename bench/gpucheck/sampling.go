package gpucheck

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/device"
)

// samplingShape is the size of a device.Sample.
type samplingShape struct{ rows, vocab int }

// timeSampling adds the table of sampling times.
func timeSampling(ctx context.Context, c *check, g *gpu, l roofline) error {
	if len(c.sampling) == 0 {
		return nil
	}
	t := c.table("Sampling on the GPU", Column{"logits", Text}, Column{"time", Second}, Column{"fraction of roofline", Share})
	t.Note = "Generation samples once per pass. With few rows, launch latency is the limit."
	for _, s := range c.sampling {
		var seconds float64
		op, err := g.newSample(s)
		if err == nil {
			seconds, err = g.Seconds(op, c.Reading/8)
		}
		if err = errors.Join(err, g.Release(), ctx.Err()); err != nil {
			return err
		}
		bound, _ := l.minSeconds(device.F32, op.Cost())
		t.add(fmt.Sprintf("%d x %d", s.rows, s.vocab), seconds, bound/seconds)
	}
	return nil
}

// newSample returns the sampling of random logits. The caller releases the memory.
func (g *gpu) newSample(s samplingShape) (op *device.Sample, err error) {
	filled := func(typ device.DType, n int, value float32) (t device.Tensor) {
		if err == nil {
			t, err = g.Local(typ, n)
		}
		if err == nil {
			g.Stream.Launch(&device.Fill{Dst: t, N: n, Value: value})
		}
		return t
	}
	op = &device.Sample{
		Logits: filled(device.F32, s.rows*s.vocab, 0), Temperature: filled(device.F32, 1, 1), Uniform: filled(device.F32, s.rows, 0.5),
		Parts: filled(device.F32, device.SampleParts(s.rows, s.vocab), 0), Token: filled(device.I32, s.rows, 0),
		LogProb: filled(device.F32, s.rows, 0), Entropy: filled(device.F32, s.rows, 0), Rows: s.rows, Vocab: s.vocab,
	}
	if err != nil {
		return nil, err
	}
	return op, g.Random(op.Logits)
}
