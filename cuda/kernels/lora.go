package kernels

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

var loraKernels = slices.Concat(
	kernelsOf[scaleArgs]("lora", "scale", 256, 6),
	kernelsOf[dequantizeNF4Args]("lora", "dequantize_nf4", 256, 6),
)

type scaleArgs struct {
	x      uint64
	n      int64
	factor float32
	vector uint32
}

type dequantizeNF4Args struct {
	codes, absmax, dst uint64
	n                  int64
	vector             uint32
}

func scale(o *device.Scale) ([]Launch, error) {
	kernel, err := named("scale", o.X.Type)
	if err != nil {
		return nil, err
	}
	return []Launch{line(kernel, packs(o.N, o.X.Type), 256, pack(scaleArgs{at(o.X), int64(o.N), o.Factor, aligned(o.X)}))}, nil
}

func dequantizeNF4(o *device.DequantizeNF4) ([]Launch, error) {
	kernel, err := named("dequantize_nf4", o.Dst.Type)
	if err != nil {
		return nil, err
	}
	return []Launch{line(kernel, packs(o.N, o.Dst.Type), 256, pack(dequantizeNF4Args{
		at(o.Codes), at(o.Absmax), at(o.Dst), int64(o.N), aligned(o.Dst),
	}))}, nil
}
