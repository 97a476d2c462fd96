package model

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/lora"
)

// adapterEmitter is an Emitter that supports LoRA (Hu et al., arXiv 2106.09685) on a frozen model.
// It removes operations that contribute to no adapter's gradient, and its Grad returns scratch
// memory for a frozen parameter.
type adapterEmitter interface {
	Adapters() *lora.Operands
}

// adapters returns e's LoRA adapters, or nil in full fine-tuning.
func adapters(e Emitter) *lora.Operands {
	if a, ok := e.(adapterEmitter); ok {
		return a.Adapters()
	}
	return nil
}

// adapterOf returns a projection's adapter, if it has one.
func adapterOf(e Emitter, module string) (m lora.Module, ok bool) {
	if a := adapters(e); a != nil {
		m, ok = a.Modules[module]
	}
	return m, ok
}

// projection is a linear layer of a block.
type projection struct {
	cut, module string
	bias        bool
	in, out     int
}

// projections are a block's linear layers.
type projections struct{ q, k, v, o, gate, up, down projection }

func (d *Decoder) projections(layer int) projections {
	b, q, kv := blockName(layer), d.Heads*d.HeadSize, d.KVHeads*d.HeadSize
	return projections{
		q:    projection{"attn.qkv", b + "self_attn.q_proj", d.QKVBias, d.Hidden, q},
		k:    projection{"attn.qkv", b + "self_attn.k_proj", d.QKVBias, d.Hidden, kv},
		v:    projection{"attn.qkv", b + "self_attn.v_proj", d.QKVBias, d.Hidden, kv},
		o:    projection{"attn.out", b + "self_attn.o_proj", false, q, d.Hidden},
		gate: projection{"mlp.up", b + "mlp.gate_proj", false, d.Hidden, d.MLP},
		up:   projection{"mlp.up", b + "mlp.up_proj", false, d.Hidden, d.MLP},
		down: projection{"mlp.down", b + "mlp.down_proj", false, d.MLP, d.Hidden},
	}
}

// linear emits y = x·Wᵀ + bias + u·Bᵀ, and returns y and the u of lowRank.
func (d *Decoder) linear(e Emitter, p projection, x device.Tensor) (y, u device.Tensor) {
	u = d.lowRank(e, p, x)
	return d.project(e, p, x, u), u
}

// lowRank emits u = scale·x·Aᵀ, [rows,rank]. It is absent without an adapter.
func (d *Decoder) lowRank(e Emitter, p projection, x device.Tensor) (u device.Tensor) {
	m, ok := adapterOf(e, p.module)
	if !ok {
		return u
	}
	u = e.Value(p.cut+"."+leaf(p.module)+".lora", d.Type, d.Rows()*m.Rank)
	e.Emit(p.cut, &device.MatMul{A: x, B: e.Weight(m.A()), C: u, M: d.Rows(), N: m.Rank, K: p.in, TransB: true})
	scale(e, p.cut, u, m.Scale)
	return u
}

func scale(e Emitter, cut string, x device.Tensor, factor float64) {
	if factor != 1 {
		e.Emit(cut, &device.Scale{X: x, N: int(x.Len), Factor: float32(factor)})
	}
}

// project emits y = x·Wᵀ + bias + u·Bᵀ, where u is the result of lowRank.
func (d *Decoder) project(e Emitter, p projection, x, u device.Tensor) device.Tensor {
	rows := d.Rows()
	y := e.Value(p.cut+"."+leaf(p.module), d.Type, rows*p.out)
	op := &device.MatMul{A: x, B: e.Weight(p.module + ".weight"), C: y, M: rows, N: p.out, K: p.in, TransB: true}
	if p.bias {
		op.Bias = e.Weight(p.module + ".bias")
	}
	e.Emit(p.cut, op)
	if m, ok := adapterOf(e, p.module); ok {
		e.Emit(p.cut, &device.MatMul{A: u, B: e.Weight(m.B()), C: y, M: rows, N: p.out, K: m.Rank, TransB: true, Accumulate: true})
	}
	return y
}

// linearBackward emits the gradients of a projection's trainable parameters, and that of x
// into dx, adding where addDX.
func (d *Decoder) linearBackward(e Emitter, p projection, x, u, dy, dx device.Tensor, addDX bool) {
	cut, rows := p.cut+".back", d.Rows()
	e.Emit(cut, &device.MatMul{A: dy, B: e.Weight(p.module + ".weight"), C: dx, M: rows, N: p.in, K: p.out, Accumulate: addDX})
	if adapters(e) == nil {
		weightGradient(e, cut, p.module+".weight", dy, x, rows)
		if p.bias {
			grad, accumulate := e.Grad(p.module + ".bias")
			e.Emit(cut, &device.BiasBackward{DOut: dy, DBias: grad, M: rows, N: p.out, Accumulate: accumulate})
		}
	}
	m, ok := adapterOf(e, p.module)
	if !ok {
		return
	}
	weightGradient(e, cut, m.B(), dy, u, rows)
	du := e.Value(p.cut+"."+leaf(p.module)+".dlora", d.Type, rows*m.Rank)
	e.Emit(cut, &device.MatMul{A: dy, B: e.Weight(m.B()), C: du, M: rows, N: m.Rank, K: p.out})
	scale(e, cut, du, m.Scale)
	weightGradient(e, cut, m.A(), du, x, rows)
	e.Emit(cut, &device.MatMul{A: du, B: e.Weight(m.A()), C: dx, M: rows, N: p.in, K: m.Rank, Accumulate: true})
}

// weightGradient emits dyᵀ·x as the gradient of a matrix.
func weightGradient(e Emitter, cut, param string, dy, x device.Tensor, rows int) {
	grad, accumulate := e.Grad(param)
	e.Emit(cut, &device.MatMul{A: dy, B: x, C: grad, M: int(dy.Len) / rows, N: int(x.Len) / rows, K: rows, TransA: true, Accumulate: accumulate})
}
