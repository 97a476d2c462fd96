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
	return []Launch{line(named("quantize", typ), cover(o.N, device.QuantGroup), 256, pack(quantizeArgs{
		at(o.Src), at(o.Base), at(o.Dst), uint32(o.Bits), aligned(o.Src, o.Base),
	}))}, nil
}

func dequantize(o *device.Dequantize) ([]Launch, error) {
	return []Launch{line(named("dequantize", o.Dst.Type), cover(o.N, device.QuantGroup), 256, pack(dequantizeArgs{
		at(o.Src), at(o.Dst), uint32(o.Bits), uint32(o.Parts), flag(o.Accumulate), aligned(o.Dst),
	}))}, nil
}
