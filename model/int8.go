package model

import "github.com/gofsdp/gofsdp/device"

// int8Rows is the result of a device.QuantizeInt8.
type int8Rows struct{ source, codes, scales device.Tensor }

// multiplyInt8 emits op with a parameter as its B, if that is stored in int8, and reports whether it is.
// last keeps the latest forward input, so that projections with the same input share its codes.
func multiplyInt8(e Emitter, cut, param string, op device.MatMul, last *int8Rows) bool {
	codes, scales := e.Int8(param)
	if codes.Absent() {
		return false
	}
	gemm := &device.MatMulInt8{B: codes, Bias: op.Bias, C: op.C, M: op.M, N: op.N, K: op.K, TransB: op.TransB, Accumulate: op.Accumulate}
	rows := *last
	if op.TransB {
		if rows.source != op.A {
			rows = quantizeRows(e, cut, op.A, op.M, device.Tensor{})
		}
		*last = rows
		gemm.BScales = scales
		gemm.ScaleStride = int(scales.Len) / op.N
	} else { // the weight's scales vary along the sum, so they are applied before it
		rows = quantizeRows(e, cut, op.A, op.M, scales)
	}
	gemm.A, gemm.AScales = rows.codes, rows.scales
	e.EmitInt8(cut, gemm)
	return true
}

// quantizeRows emits a device.QuantizeInt8. columnScales may be absent.
func quantizeRows(e Emitter, cut string, x device.Tensor, rows int, columnScales device.Tensor) int8Rows {
	width := int(x.Len) / rows
	op := &device.QuantizeInt8{
		X: x, ColumnScales: columnScales, Rows: rows, Dim: width, ScaleStride: int(columnScales.Len) / width,
		Codes: e.Value(cut+".codes", device.I32, rows*((width+3)/4)), Scales: e.Value(cut+".scales", device.F32, rows),
	}
	e.EmitInt8(cut, op)
	return int8Rows{x, op.Codes, op.Scales}
}

// logits emits the LM head's forward GEMM.
func (d *Decoder) logits(e Emitter, x, logits device.Tensor) {
	op := device.MatMul{A: x, C: logits, M: int(x.Len) / d.Hidden, N: d.Vocab, K: d.Hidden, TransB: true}
	if !multiplyInt8(e, "head.logits", d.HeadName(), op, &int8Rows{}) {
		op.B = e.Weight(d.HeadName())
		e.Emit("head.logits", &op)
	}
}
