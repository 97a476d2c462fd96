package model

import "github.com/gofsdp/gofsdp/device"

// Only rows with a target affect the loss once the last attention has run. With
// Inputs.Order, they are gathered to the front there, and the operations that follow are
// marked so that an engine can run them on a leading part of their rows.

// rowEmitter is an Emitter that accepts such marks.
type rowEmitter interface {
	// OnRows declares that the operations emitted until end is called work on the
	// gathered rows [first,first+n).
	OnRows(first, n int) (end func())
}

// onRows calls e's OnRows if the rows are gathered.
func onRows(e Emitter, gathered bool, first, n int) (end func()) {
	if r, ok := e.(rowEmitter); ok && gathered {
		return r.OnRows(first, n)
	}
	return func() {}
}

// gatherRows emits a copy of x's rows in the order of in.Order.
func (d *Decoder) gatherRows(e Emitter, name string, in Inputs, x device.Tensor) device.Tensor {
	out, rows := e.Value(name, x.Type, int(x.Len)), d.Rows()
	e.Emit("rows.gather", &device.Embed{Table: x, IDs: in.Order, Out: out, Rows: rows, Dim: int(x.Len) / rows, Vocab: rows})
	return out
}

// scatterRows emits the inverse of gatherRows. The lookup is Sharded so that rows which
// an engine did not compute read as zero.
func (d *Decoder) scatterRows(e Emitter, name string, in Inputs, x device.Tensor) device.Tensor {
	out, rows := e.Value(name, x.Type, int(x.Len)), d.Rows()
	e.Emit("rows.scatter", &device.Embed{Table: x, IDs: in.Slot, Out: out, Rows: rows, Dim: int(x.Len) / rows, Vocab: rows, Sharded: true})
	return out
}
