package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	registerKernels(kernelsOf[copyColumnsArgs]("columns", "copy_columns", 256, 6))
	registerKernels(kernelsOf[resizeRowsArgs]("columns", "resize_rows", 256, 6))
	registerOp(resizeRows)
	registerOp(splitColumns)
	registerOp(joinColumns)
}

type copyColumnsArgs struct {
	srcLeft, srcRight, dstLeft, dstRight uint64
	rows, width, srcStride, dstStride    int64
	vector                               uint32
}

func splitColumns(o *device.SplitColumns) ([]Launch, error) {
	a := columnsShape(o.Src, o.Left, o.Right, o.Rows, o.Dim)
	a.srcLeft = addr(o.Src)
	a.srcRight = addr(o.Src) + uint64(o.Dim)*uint64(o.Src.Type.Size())
	a.srcStride = 2 * a.width
	a.dstLeft = addr(o.Left)
	a.dstRight = addr(o.Right)
	a.dstStride = a.width
	return copyColumns(o.Src.Type, a), nil
}

func joinColumns(o *device.JoinColumns) ([]Launch, error) {
	a := columnsShape(o.Dst, o.Left, o.Right, o.Rows, o.Dim)
	a.srcLeft = addr(o.Left)
	a.srcRight = addr(o.Right)
	a.srcStride = a.width
	a.dstLeft = addr(o.Dst)
	a.dstRight = addr(o.Dst) + uint64(o.Dim)*uint64(o.Dst.Type.Size())
	a.dstStride = 2 * a.width
	return copyColumns(o.Dst.Type, a), nil
}

// columnsShape returns the arguments that do not depend on the copy's direction.
func columnsShape(joined, left, right device.Tensor, rows, dim int) copyColumnsArgs {
	a := copyColumnsArgs{rows: int64(rows), width: int64(dim), vector: aligned(joined, left, right) & multipleOf16(dim, joined.Type)}
	if a.vector != 0 {
		a.width = a.width * joined.Type.Size() / 16
	}
	return a
}

func copyColumns(typ device.DType, a copyColumnsArgs) []Launch {
	return []Launch{launch1D(entryName("copy_columns", typ), ceilDiv(int(a.rows), rowsPerBlock), 256, packArgs(a))}
}

type resizeRowsArgs struct {
	src, dst                 uint64
	rows, srcWidth, dstWidth int64
	vector                   uint32
}

func resizeRows(o *device.ResizeRows) ([]Launch, error) {
	vector, perValue := alignedRows(o.SrcDim, o.Src)&alignedRows(o.DstDim, o.Dst), int64(1)
	if vector != 0 {
		perValue = 16 / o.Src.Type.Size()
	}
	return []Launch{launch1D(entryName("resize_rows", o.Src.Type), ceilDiv(o.Rows, 16), 256, packArgs(resizeRowsArgs{
		addr(o.Src), addr(o.Dst), int64(o.Rows), int64(o.SrcDim) / perValue, int64(o.DstDim) / perValue, vector,
	}))}, nil
}
