package gpucheck

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// timeNF4Decoding times the GEMMs that generate a token from a model's last block in NF4, each
// beside dequantization followed by cuBLAS.
func timeNF4Decoding(ctx context.Context, c *check, g *gpu, name string) error {
	src, err := model.Resolve(name)
	if err != nil {
		return err
	}
	t := c.table("NF4 GEMMs of one token of "+name, Column{"matrix", Text}, Column{"time", Second}, Column{"dequantization and cuBLAS", Second}, Column{"ratio", Times})
	t.Note = "Generation decodes NF4 inside the GEMM, which pays if the ratio is below 1. A matrix that fits the L2 cache is faster here than in a model."
	for _, l := range distinctLinears(src.Config) {
		fused, separate, err := g.timeNF4(c, l.Out, l.In)
		if err = errors.Join(err, g.Release(), ctx.Err()); err != nil {
			return err
		}
		t.add(fmt.Sprintf("%d x %d", l.Out, l.In), fused, separate, fused/separate)
	}
	return nil
}

// timeNF4 times both ways to multiply one row by an n × k matrix. The caller releases the memory.
func (g *gpu) timeNF4(c *check, n, k int) (fused, separate float64, err error) {
	random := g.randomTensors(&err)
	o := &device.GroupedMatMul{
		A: random(device.BF16, k), B: random(device.I32, (n*k+7)/8), Absmax: random(device.BF16, (n*k+63)/64),
		Offsets: random(device.I32, 2), C: random(device.BF16, n), M: 1, N: n, K: k, Groups: 1, TransB: true,
	}
	weights := random(device.BF16, n*k)
	if err != nil {
		return 0, 0, err
	}
	for i := range int64(2) {
		g.Stream.Launch(&device.Fill{Dst: o.Offsets.Slice(i, 1), N: 1, Value: float32(i)})
	}
	seconds, err := g.timeEach(c, o,
		&device.DequantizeNF4{Codes: o.B, Absmax: o.Absmax, Dst: weights, N: n * k},
		&device.MatMul{A: o.A, B: weights, C: o.C, M: 1, N: n, K: k, TransB: true},
	)
	if err != nil {
		return 0, 0, err
	}
	return seconds[0], seconds[1] + seconds[2], nil
}
