package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	registerKernels(kernelsOf[addLayerNormArgs]("vision", "add_layer_norm", 256, 6))
	registerKernels(kernelsOf[addLayerNormBackwardArgs]("vision", "add_layer_norm_backward", 256, 5))
	registerKernels(kernelsOf[addLayerNormBackwardArgs]("vision", "add_layer_norm_parts", 256, 6))
	registerKernels(kernelsOf[addLayerNormBackwardArgs]("vision", "add_layer_norm_sum", 256, 6)[:1]) // the parts are fp32
	registerKernels(kernelsOf[geluArgs]("vision", "gelu", 256, 6))
	registerKernels(kernelsOf[geluArgs]("vision", "gelu_backward", 256, 6))
	registerOp(addLayerNorm)
	registerOp(addLayerNormBackward)
	registerOp(gelu)
	registerOp(geluBackward)
}

type addLayerNormArgs struct {
	residual, x, weight, bias, sum, out uint64
	rows                                int64
	dim                                 int32
	eps                                 float32
	vector                              uint32
}

type addLayerNormBackwardArgs struct {
	dout, weight, sum, dsum, dresidual, dx, dweight, dbias, parts, stats uint64

	rows                    int64
	dim                     int32
	eps                     float32
	vector, rms, accumulate uint32
}

type geluArgs struct {
	x, dout, out  uint64
	n             int64
	vector        uint32
	linear, cubic float32
}

func addLayerNorm(o *device.AddLayerNorm) ([]Launch, error) {
	vector := aligned(o.Residual, o.X, o.Weight, o.Bias, o.Sum, o.Out) & multipleOf16(o.Dim, device.F32)
	return []Launch{launch1D(entryName("add_layer_norm", o.Out.Type), ceilDiv(o.Rows, 8), 256, packArgs(addLayerNormArgs{
		addr(o.Residual), addr(o.X), addr(o.Weight), addr(o.Bias), addr(o.Sum), addr(o.Out), int64(o.Rows), int32(o.Dim), o.Eps, vector,
	}))}, nil
}

func addLayerNormBackward(o *device.AddLayerNormBackward) ([]Launch, error) {
	const partRows = 32 // PART_ROWS in vision.cu
	parts, stats := ceilDiv(o.Rows, partRows), uint64(0)
	if !o.Parts.Absent() {
		stats = addr(o.Parts) + 4*uint64(parts)*uint64(2*o.Dim)
	}
	vector := aligned(o.DOut, o.Weight, o.Sum, o.DSum, o.DResidual, o.DX) & multipleOf16(o.Dim, device.F32)
	args := packArgs(addLayerNormBackwardArgs{
		addr(o.DOut), addr(o.Weight), addr(o.Sum), addr(o.DSum), addr(o.DResidual), addr(o.DX), addr(o.DWeight), addr(o.DBias),
		addr(o.Parts), stats, int64(o.Rows), int32(o.Dim), o.Eps, vector, flag(o.RMS), flag(o.Accumulate),
	})
	rows := launch1D(entryName("add_layer_norm_backward", o.DOut.Type), ceilDiv(o.Rows, 8), 256, args)
	if o.DWeight.Absent() {
		return []Launch{rows}, nil
	}
	partial := launch1D(entryName("add_layer_norm_parts", o.DOut.Type), parts, 256, args)
	partial.Grid[1] = ceilDiv(o.Dim, 256)
	sum := launch1D("add_layer_norm_sum_f32", ceilDiv(o.Dim, 256), 256, args)
	if !o.DBias.Absent() {
		sum.Grid[1] = 2
	}
	return []Launch{rows, partial, sum}, nil
}

func gelu(o *device.GELU) ([]Launch, error) {
	linear, cubic := geluCoefficients(o.Tanh, o.Quick)
	return []Launch{launch1D(entryName("gelu", o.X.Type), vectorBlocks(o.N, o.X.Type), 256, packArgs(geluArgs{
		addr(o.X), 0, addr(o.Out), int64(o.N), aligned(o.X, o.Out), linear, cubic,
	}))}, nil
}

func geluBackward(o *device.GELUBackward) ([]Launch, error) {
	linear, cubic := geluCoefficients(o.Tanh, o.Quick)
	return []Launch{launch1D(entryName("gelu_backward", o.X.Type), vectorBlocks(o.N, o.X.Type), 256, packArgs(geluArgs{
		addr(o.X), addr(o.DOut), addr(o.DX), int64(o.N), aligned(o.X, o.DOut, o.DX), linear, cubic,
	}))}, nil
}

// geluCoefficients writes an approximation of Φ(x) as σ(linear·x + cubic·x³). Both are zero for the exact form.
func geluCoefficients(tanh, quick bool) (linear, cubic float32) {
	switch {
	case tanh: // (1 + tanh u)/2 = σ(2u)
		return 1.5957691216, 0.0713548163
	case quick:
		return 1.702, 0
	}
	return 0, 0
}
