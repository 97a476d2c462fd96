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

// linear emits a Linear and its adapter, if it has one.
type linear struct {
	Linear
	cut string
	u   device.Tensor // the result of lowRank
}

func newLinear(cut, module string, in, out int, bias bool) linear {
	return linear{Linear: Linear{Name: module, In: in, Out: out, Bias: bias, Quantize: true}, cut: cut}
}

func (l *linear) adapter(c *call) (m lora.Module, ok bool) {
	if a := adapters(c.Emitter); a != nil {
		m, ok = a.Modules[l.Name]
	}
	return m, ok
}

// forward emits y = x·Wᵀ + bias + u·Bᵀ.
func (l *linear) forward(c *call, x device.Tensor) device.Tensor {
	l.lowRank(c, x)
	y := c.value(l.cut+"."+leaf(l.Name), l.Out)
	op := &device.MatMul{A: x, B: c.Weight(l.Weight()), C: y, M: c.Rows(), N: l.Out, K: l.In, TransB: true}
	if l.Bias {
		op.Bias = c.Weight(l.Name + ".bias")
	}
	c.Emit(l.cut, op)
	if m, ok := l.adapter(c); ok {
		c.Emit(l.cut, &device.MatMul{A: l.u, B: c.Weight(m.B()), C: y, M: c.Rows(), N: l.Out, K: m.Rank, TransB: true, Accumulate: true})
	}
	return y
}

// lowRank emits u = scale·x·Aᵀ, [rows,rank], if there is an adapter.
func (l *linear) lowRank(c *call, x device.Tensor) {
	if m, ok := l.adapter(c); ok {
		l.u = c.value(l.cut+"."+leaf(l.Name)+".lora", m.Rank)
		c.Emit(l.cut, &device.MatMul{A: x, B: c.Weight(m.A()), C: l.u, M: c.Rows(), N: m.Rank, K: l.In, TransB: true})
		scale(c, l.cut, l.u, m.Scale)
	}
}

func scale(e Emitter, cut string, x device.Tensor, factor float64) {
	if factor != 1 {
		e.Emit(cut, &device.Scale{X: x, N: int(x.Len), Factor: float32(factor)})
	}
}

// backward emits the gradients of the trainable parameters, and that of x into dx, adding if addDX.
func (l *linear) backward(c *call, x, dy, dx device.Tensor, addDX bool) {
	cut, rows := l.cut+".back", c.Rows()
	c.Emit(cut, &device.MatMul{A: dy, B: c.Weight(l.Weight()), C: dx, M: rows, N: l.In, K: l.Out, Accumulate: addDX})
	if adapters(c.Emitter) == nil {
		weightGradient(c, cut, l.Weight(), dy, x, rows)
		if l.Bias {
			grad, accumulate := c.Grad(l.Name + ".bias")
			c.Emit(cut, &device.BiasBackward{DOut: dy, DBias: grad, M: rows, N: l.Out, Accumulate: accumulate})
		}
	}
	m, ok := l.adapter(c)
	if !ok {
		return
	}
	weightGradient(c, cut, m.B(), dy, l.u, rows)
	du := c.value(l.cut+"."+leaf(l.Name)+".dlora", m.Rank)
	c.Emit(cut, &device.MatMul{A: dy, B: c.Weight(m.B()), C: du, M: rows, N: m.Rank, K: l.Out})
	scale(c, cut, du, m.Scale)
	weightGradient(c, cut, m.A(), du, x, rows)
	c.Emit(cut, &device.MatMul{A: du, B: c.Weight(m.A()), C: dx, M: rows, N: l.In, K: m.Rank, Accumulate: true})
}

// weightGradient emits dyᵀ·x as the gradient of a matrix.
func weightGradient(e Emitter, cut, param string, dy, x device.Tensor, rows int) {
	grad, accumulate := e.Grad(param)
	e.Emit(cut, &device.MatMul{A: dy, B: x, C: grad, M: int(dy.Len) / rows, N: int(x.Len) / rows, K: rows, TransA: true, Accumulate: accumulate})
}
