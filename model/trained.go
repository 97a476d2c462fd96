package model

import "github.com/gofsdp/gofsdp/device"

// After the last attention layer, rows are independent, so only rows with a target affect the
// loss. If Inputs.Order is present, the decoder moves those rows to the front at that point. It
// marks the operations that follow, so that the engine can skip their remaining rows.

// rowEmitter is an Emitter that can run operations on fewer rows than they were emitted for.
type rowEmitter interface {
	// OnRows declares that the operations emitted until end is called work on the
	// rows [first,first+n) of the reordered micro-batch.
	OnRows(first, n int) (end func())
}

// temperatureEmitter is an Emitter that can ask for Decoder.Temperature without a backward pass.
type temperatureEmitter interface{ AppliesTemperature() bool }

// weightEmitter is an Emitter that can weight each row's loss once all losses are known.
type weightEmitter interface {
	// WeightRows calls forward to emit the losses, [T] F32. The result emits a copy of a
	// [T,Hidden] tensor with each row multiplied by its weight. If rows have no weights,
	// WeightRows emits nothing and returns nil.
	WeightRows(forward func(losses device.Tensor)) (scale func(name string, x device.Tensor) device.Tensor)
}

// onRows calls e.OnRows if the rows have been reordered and e supports it.
func onRows(e Emitter, gathered bool, first, n int) (end func()) {
	if r, ok := e.(rowEmitter); ok && gathered {
		return r.OnRows(first, n)
	}
	return func() {}
}

// gatherRows emits a copy of x's rows in the order of in.Order.
func (d *Decoder) gatherRows(e Emitter, name string, in Inputs, x device.Tensor) device.Tensor {
	out, rows := e.Value(name, x.Type, int(x.Len)), d.Rows()
	e.Emit("rows.gather", &device.GatherRows{Src: x, Index: in.Order, Dst: out, Rows: rows, Dim: int(x.Len) / rows, SrcRows: rows})
	return out
}

// scatterRows emits the inverse of gatherRows. Rows that an engine did not compute become zero.
func (d *Decoder) scatterRows(e Emitter, name string, in Inputs, x device.Tensor) device.Tensor {
	out, rows := e.Value(name, x.Type, int(x.Len)), d.Rows()
	e.Emit("rows.scatter", &device.ScatterRows{Src: x, Slot: in.Slot, Dst: out, Rows: rows, Dim: int(x.Len) / rows, DstRows: rows})
	return out
}
