package model

import "github.com/gofsdp/gofsdp/device"

// After the last attention layer, rows are independent, so only rows with a target affect the
// loss. If Inputs.Order is present, the decoder moves those rows to the front at that point. It
// marks the operations that follow, so that the engine can skip their remaining rows.

// onRows calls e.OnRows if the rows have been reordered.
func onRows(e Emitter, gathered bool, first, n int) (end func()) {
	if gathered {
		return e.OnRows(first, n)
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
