package kernels

import "github.com/gofsdp/gofsdp/device"

func init() {
	registerKernels(kernelsOf[quantizeArgs]("quantize", "quantize", 256, 6))
	registerKernels(kernelsOf[dequantizeArgs]("quantize", "dequantize", 256, 6))
	registerOp(quantize)
	registerOp(dequantize)
}

type quantizeArgs struct {
	src, base, dst uint64
	bits, vector   uint32
}

type dequantizeArgs struct {
	src, dst                        uint64
	bits, parts, accumulate, vector uint32
}

// quantize selects the kernel by the type of Base, or of Src if there is no Base.
func quantize(o *device.Quantize) ([]Launch, error) {
	typ := o.Src.Type
	if !o.Base.Absent() {
		typ = o.Base.Type
	}
	return []Launch{launch1D(entryName("quantize", typ), ceilDiv(o.N, device.QuantGroup), 256, packArgs(quantizeArgs{
		addr(o.Src), addr(o.Base), addr(o.Dst), uint32(o.Bits), aligned(o.Src, o.Base),
	}))}, nil
}

func dequantize(o *device.Dequantize) ([]Launch, error) {
	return []Launch{launch1D(entryName("dequantize", o.Dst.Type), ceilDiv(o.N, device.QuantGroup), 256, packArgs(dequantizeArgs{
		addr(o.Src), addr(o.Dst), uint32(o.Bits), uint32(o.Parts), flag(o.Accumulate), aligned(o.Dst),
	}))}, nil
}
