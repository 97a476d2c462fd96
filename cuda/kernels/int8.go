package kernels

import (
	"errors"
	"reflect"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
)

func init() {
	registerKernels(kernelsOf[quantizeInt8Args]("int8", "quantize_int8", 1024, 1))
	registerKernels(kernelsOf[rescaleInt8Args]("int8", int8gemm.RescaleKernel, 128, 12))
	registerKernels([]Kernel{
		{Name: "pack_bytes", Module: "int8", Args: reflect.TypeFor[packBytesArgs](), Threads: 256, Blocks: 6},
		{Name: "transpose_bytes", Module: "int8", Args: reflect.TypeFor[transposeBytesArgs](), Threads: 256, Blocks: 5},
	})
	registerOp(quantizeInt8)
	registerOp(matMulInt8)
}

type quantizeInt8Args struct {
	x, columnScales, codes, scales uint64
	dim, hadamard, vector          uint32
}

type rescaleInt8Args struct {
	sums, rowScales, columnScales, addend, c                                       uint64
	rows, columns, blockRows, scaleStride, addendStride, cStride, hadamard, vector uint32
}

type packBytesArgs struct {
	src, dst                                                uint64
	rows, columns, rowStride, columnStride, rowWords, words uint32
}

type transposeBytesArgs struct {
	src, dst                      uint64
	srcWords, srcStride, dstWords uint32
}

var errInt8Scratch = errors.New("its Scratch is missing or too small; make the plan with Options.GPU")

func quantizeInt8(o *device.QuantizeInt8) (launches []Launch, _ error) {
	args := quantizeInt8Args{
		x: addr(o.X), codes: addr(o.Codes), scales: addr(o.Scales),
		dim: uint32(o.Dim), hadamard: uint32(device.Int8Block(o.Dim)), vector: aligned(o.X, o.Scratch) & flag(o.Dim%4 == 0),
	}
	if !o.ColumnScales.Absent() {
		if o.Scratch.Absent() {
			return nil, errInt8Scratch
		}
		// Every row reads all the scales, which must therefore be contiguous.
		launches = append(launches, packBytes(o.Scratch, addr(o.ColumnScales), o.Dim, 4, 4*o.ScaleStride, 1))
		args.columnScales, args.hadamard = addr(o.Scratch), 1
	}
	threads := uint32(256)
	if o.Rows <= 128 { // too few blocks to fill a GPU, so the latency of a row matters
		threads = 1024
	}
	threads = min(threads, 32*ceilDiv(o.Dim, 4*32))
	return append(launches, launch1D(entryName("quantize_int8", o.X.Type), uint32(o.Rows), threads, packArgs(args))), nil
}

// matMulInt8 returns the launches around the GEMMs of int8gemm.Split.
func matMulInt8(o *device.MatMulInt8) (launches []Launch, _ error) {
	l := int8gemm.Split(o)
	if len(l.Chunks) == 0 {
		return nil, errInt8Scratch
	}
	if l.PadsA {
		launches = append(launches, packBytes(l.A, addr(o.A), o.M, l.Terms, l.Terms, 1))
	}
	for _, c := range l.Chunks {
		if c.Packed {
			launches = append(launches, packWeights(o, c))
		}
		launches = append(launches, rescaleInt8(o, c))
	}
	return launches, nil
}

// packBytes fills dst with a matrix of bytes. It pads each row to whole words, and adds rows of zeros.
func packBytes(dst device.Tensor, src uint64, rows, columns, rowStride, columnStride int) Launch {
	return launch1D("pack_bytes", ceilDiv(int(dst.Len), 256), 256, packArgs(packBytesArgs{
		src, addr(dst), uint32(rows), uint32(columns), uint32(rowStride), uint32(columnStride), ceilDiv(columns, 4), uint32(dst.Len),
	}))
}

func packWeights(o *device.MatMulInt8, c int8gemm.Chunk) Launch {
	if o.TransB {
		return packBytes(c.B, addr(o.B)+uint64(c.First*o.K), c.Columns, o.K, o.K, 1)
	}
	src := addr(o.B) + uint64(c.First)
	if o.N%4 != 0 || o.K%4 != 0 {
		return packBytes(c.B, src, c.Columns, o.K, 1, o.N)
	}
	l := launch1D("transpose_bytes", ceilDiv(c.Columns, 128), 256, packArgs(transposeBytesArgs{
		src, addr(c.B), uint32(c.Columns / 4), uint32(o.N / 4), uint32(o.K / 4),
	}))
	l.Grid[1] = ceilDiv(o.K, 128)
	return l
}

func rescaleInt8(o *device.MatMulInt8, c int8gemm.Chunk) Launch {
	offset := uint64(c.First) * uint64(o.C.Type.Size())
	blockRows := min(max(o.M/8, 1), 16) // fewer in decoding, for more blocks
	args := rescaleInt8Args{
		sums: addr(c.Sums), rowScales: addr(o.AScales), c: addr(o.C) + offset,
		rows: uint32(o.M), columns: uint32(c.Columns), blockRows: uint32(blockRows), cStride: uint32(o.N),
		hadamard: uint32(device.Int8Block(o.N)), vector: aligned(c.Sums, o.Bias, o.C) & flag(o.N%4 == 0),
	}
	if o.TransB {
		args.columnScales = addr(o.BScales) + uint64(4*c.First*o.ScaleStride)
		args.scaleStride = uint32(o.ScaleStride)
		args.hadamard = 1
	}
	if o.Accumulate {
		args.addend, args.addendStride = args.c, args.cStride
	} else if !o.Bias.Absent() {
		args.addend = addr(o.Bias) + offset
	}
	threads := min(128, 32*ceilDiv(c.Columns, 4*32))
	l := launch1D(entryName(int8gemm.RescaleKernel, o.C.Type), ceilDiv(c.Columns, 4*int(threads)), threads, packArgs(args))
	l.Grid[1] = ceilDiv(o.M, blockRows)
	return l
}
