package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	// There are few blocks, so each has as many threads as it may.
	registerKernels(kernelsOf[biasBackwardArgs]("bias", "bias_backward", 1024, 1))
	registerKernels(mixed[biasBackwardArgs]("bias", "bias_backward", 1024, 1))
	registerOp(biasBackward)
}

type biasBackwardArgs struct {
	dout, dbias               uint64
	rows                      int64
	width, vector, accumulate uint32
}

func biasBackward(o *device.BiasBackward) ([]Launch, error) {
	vector, columns := alignedRows(o.N, o.DOut), 2 // of a block
	if vector == 1 {
		columns *= 16 / int(o.DOut.Type.Size())
	}
	return []Launch{line(namedMixed("bias_backward", o.DOut.Type, o.DBias.Type), cover(o.N, columns), 1024, pack(biasBackwardArgs{
		at(o.DOut), at(o.DBias), int64(o.M), uint32(o.N), vector, flag(o.Accumulate),
	}))}, nil
}
