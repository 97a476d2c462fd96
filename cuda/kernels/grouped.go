package kernels

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/kernelchoice"
)

func init() {
	registerKernels(kernelsOf[groupedArgs]("grouped", "grouped", 256, 2)[:1])
	for _, form := range []string{"nt", "nn", "tn", "nt_nf4", "nn_nf4", "nt_nf4_aligned", "nn_nf4_aligned"} {
		registerKernels(kernelsOf[groupedArgs]("grouped", "grouped_"+form, 256, 2)[1:])
	}
	registerOp(groupedMatMul)
}

// The edges of a block's tile of C.
const groupedTile, groupedTileF32 = 128, 64

type groupedArgs struct {
	a, b, absmax, offsets, c   uint64
	m, n, k, groups            int32
	transA, transB, accumulate uint32
	vectorA, vectorB, vectorC  uint32
	absmaxBF16                 uint32
}

func groupedMatMul(o *device.GroupedMatMul) ([]Launch, error) {
	form := "_nn"
	strideA := o.K
	strideB := o.N
	if o.TransA {
		form, strideA = "_tn", o.M
	} else if o.TransB {
		form, strideB = "_nt", o.K
	}
	vectorB := flag(strideB%8 == 0)
	if o.Absmax.Absent() {
		vectorB &= aligned(o.B)
	} else {
		form += "_nf4"
	}
	if kernelchoice.AlignedNF4(o) && aligned(o.A, o.B, o.C) != 0 {
		form += "_aligned"
	}
	tile := groupedTile
	if o.A.Type != device.BF16 {
		form, tile = "", groupedTileF32
	}
	l := launch1D(entryName("grouped"+form, o.A.Type), ceilDiv(o.N, tile), 256, packArgs(groupedArgs{
		addr(o.A), addr(o.B), addr(o.Absmax), addr(o.Offsets), addr(o.C), int32(o.M), int32(o.N), int32(o.K), int32(o.Groups),
		flag(o.TransA), flag(o.TransB), flag(o.Accumulate), aligned(o.A) & flag(strideA%8 == 0), vectorB, aligned(o.C) & flag(o.N%8 == 0),
		flag(o.Absmax.Type == device.BF16),
	}))
	l.Grid[1] = uint32(o.M/tile + o.Groups)
	if o.TransA {
		l.Grid[1], l.Grid[2] = ceilDiv(o.M, tile), uint32(o.Groups)
	}
	return []Launch{l}, nil
}
