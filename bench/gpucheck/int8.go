package gpucheck

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
	"github.com/gofsdp/gofsdp/model"
)

// timeInt8Projections times the projections of a model's last block in int8, each beside its bf16 GEMM.
func timeInt8Projections(ctx context.Context, c *check, g *gpu, name string) error {
	src, err := model.Resolve(name)
	if err != nil {
		return err
	}
	t := c.table("int8 GEMMs of "+name, Column{"matrix", Text}, Column{"pass", Text}, Column{"rows", Count},
		Column{"quantization", Second}, Column{"int8 GEMM", Second}, Column{"bf16 GEMM", Second}, Column{"ratio", Times})
	t.Note = "The int8 GEMM includes padding, transposing and rescaling. The ratio is quantization and int8 over bf16, so int8 pays below 1. A matrix that fits the L2 cache is faster here than in a model."
	for _, l := range distinctLinears(src.Config) {
		for _, pass := range []struct {
			name string
			gemm device.MatMul
		}{
			{"decoding", device.MatMul{M: 1, N: l.Out, K: l.In, TransB: true}},
			{"forward", device.MatMul{M: c.int8Rows, N: l.Out, K: l.In, TransB: true}},
			{"backward", device.MatMul{M: c.int8Rows, N: l.In, K: l.Out}},
		} {
			s, err := g.timeInt8(c, pass.gemm)
			if missing, ok := errors.AsType[*int8gemm.NoAlgorithmError](err); ok {
				t.Note = fmt.Sprintf("An int8 base cannot run: %v.", missing)
				return g.Release()
			}
			if err = errors.Join(err, g.Release(), ctx.Err()); err != nil {
				return err
			}
			t.add(fmt.Sprintf("%d x %d", l.Out, l.In), pass.name, float64(pass.gemm.M), s[0], s[1], s[2], (s[0]+s[1])/s[2])
		}
	}
	return nil
}

// timeInt8 returns the seconds of QuantizeInt8, MatMulInt8 and MatMul for o's shape. The caller releases the memory.
func (g *gpu) timeInt8(c *check, o device.MatMul) (seconds []float64, err error) {
	random := g.randomTensors(&err)
	o.A = random(device.BF16, o.M*o.K)
	o.B = random(device.BF16, o.N*o.K)
	o.C = random(device.BF16, o.M*o.N)
	quantize := &device.QuantizeInt8{
		X: o.A, Codes: random(device.I32, o.M*((o.K+3)/4)), Scales: random(device.F32, o.M), Rows: o.M, Dim: o.K,
	}
	gemm := &device.MatMulInt8{
		A: quantize.Codes, AScales: quantize.Scales, B: random(device.I32, (o.N*o.K+3)/4), C: o.C, M: o.M, N: o.N, K: o.K, TransB: o.TransB,
	}
	gemm.Scratch = random(device.I32, int8gemm.ScratchLen(gemm))
	if o.TransB { // the scales are as far apart as in a plan
		gemm.ScaleStride = o.K / device.Int8Block(o.K)
		gemm.BScales = random(device.F32, o.N*gemm.ScaleStride)
	} else {
		quantize.ScaleStride = o.N / device.Int8Block(o.N)
		quantize.ColumnScales, quantize.Scratch = random(device.F32, o.K*quantize.ScaleStride), random(device.F32, o.K)
	}
	if err != nil {
		return nil, err
	}
	return g.timeEach(c, quantize, gemm, &o)
}
