package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	registerKernels(kernelsOf[dropoutArgs]("dropout", "dropout", 256, 6))
	registerOp(dropout)
}

type dropoutArgs struct {
	x, keys, out       uint64
	rows, dim          int64
	seed, threshold    uint32
	scale              float32
	accumulate, vector uint32
}

func dropout(o *device.Dropout) ([]Launch, error) {
	return []Launch{launch1D(entryName("dropout", o.X.Type), ceilDiv(o.Rows, rowsPerBlock), 256, packArgs(dropoutArgs{
		addr(o.X), addr(o.Keys), addr(o.Out), int64(o.Rows), int64(o.Dim), o.Seed, o.Threshold, o.Scale,
		flag(o.Accumulate), aligned(o.X, o.Out) & multipleOf16(o.Dim, o.X.Type),
	}))}, nil
}
