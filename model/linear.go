package model

import (
	"github.com/gofsdp/gofsdp/device"
)

// linear emits a Linear and its adapter, if it has one.
type linear struct {
	Linear
	cut     string
	u       device.Tensor // the result of lowRank
	joined  bool          // the operations with its adapter's A are shared; see joinedAdapters
	offsets device.Tensor // with Experts: how the rows, of which each token has Chosen, are divided among them
	sources device.Tensor // with Experts: the token of each row
}

func newLinear(role Role, cut, module string, in, out int, bias bool) linear {
	return linear{Name: module, Role: role, In: in, Out: out, Bias: bias, Quantize: true, cut: cut}
}

func (l *linear) adapter(c *call) (m AdapterModule, ok bool) {
	if a := c.Adapters(); a != nil {
		m, ok = a.Modules[l.Name]
	}
	return m, ok
}

func (l *linear) rows(c *call) int { return c.Rows() * max(l.Chosen, 1) }

// value returns a new tensor with width elements for each of the linear's rows.
func (l *linear) value(c *call, suffix string, typ device.DType, width int) device.Tensor {
	return c.Value(l.cut+"."+leaf(l.Name)+suffix, typ, l.rows(c)*width)
}

// multiply emits op with a parameter as its B. Experts stay quantized, so that only the chosen ones are read.
func (l *linear) multiply(c *call, cut, param string, op device.MatMul) {
	op.M = l.rows(c)
	if multiplyInt8(c.Emitter, cut, param, op, &c.quantized) {
		return
	}
	var absmax device.Tensor
	if l.Experts > 0 {
		op.B, absmax = c.NF4(param)
	}
	if absmax.Absent() {
		op.B = c.Weight(param)
	}
	l.emit(c, cut, &op, absmax)
}

// emit emits op, or with Experts its grouped form.
func (l *linear) emit(c *call, cut string, op *device.MatMul, absmax device.Tensor) {
	if l.Experts == 0 {
		c.Emit(cut, op)
		return
	}
	c.Emit(cut, &device.GroupedMatMul{
		A: op.A, B: op.B, Absmax: absmax, Offsets: l.offsets, C: op.C, M: op.M, N: op.N, K: op.K, Groups: l.Experts,
		TransA: op.TransA, TransB: op.TransB, Accumulate: op.Accumulate,
	})
}

// forward emits y = x·Wᵀ + bias + u·Bᵀ. The adapter's GEMM is memory-bound, so it runs first and only writes y:
// the base GEMM is compute-bound, which hides its read of y. A GEMM with a bias cannot accumulate, so it runs first.
func (l *linear) forward(c *call, x device.Tensor) device.Tensor {
	l.lowRank(c, x)
	typ := c.Type
	if l.Router {
		typ = device.F32
	}
	op := device.MatMul{A: x, C: l.value(c, "", typ, l.Out), N: l.Out, K: l.In, TransB: true}
	m, adapted := l.adapter(c)
	update := device.MatMul{A: l.u, C: op.C, N: l.Out, K: m.Rank, TransB: true, Accumulate: l.Bias}
	if l.Bias {
		op.Bias = c.Weight(l.Name + ".bias")
	} else if adapted {
		l.multiply(c, l.cut, m.B(), update)
		op.Accumulate = true
	}
	if !l.fusedForward(c, op) {
		l.multiply(c, l.cut, l.Weight(), op)
	}
	if l.Bias && adapted {
		l.multiply(c, l.cut, m.B(), update)
	}
	return op.C
}

// fusedForward emits op as a GEMM that decodes a dense NF4 matrix as it reads it, if the emitter
// asks for that. It reports whether it did.
func (l *linear) fusedForward(c *call, op device.MatMul) bool {
	if l.Experts > 0 || c.OneGroup().Absent() {
		return false
	}
	codes, absmax := c.NF4(l.Weight())
	if absmax.Absent() {
		return false
	}
	if l.Bias { // the grouped GEMM has none, but can add to it
		zeros := l.value(c, ".zeros", device.I32, 1)
		c.Emit(l.cut, &device.Fill{Dst: zeros, N: c.Rows()})
		c.Emit(l.cut, &device.GatherRows{Src: op.Bias, Index: zeros, Dst: op.C, Rows: c.Rows(), Dim: l.Out, SrcRows: 1})
	}
	c.Emit(l.cut, &device.GroupedMatMul{
		A: op.A, B: codes, Absmax: absmax, Offsets: c.OneGroup(), C: op.C, M: c.Rows(), N: op.N, K: op.K, Groups: 1,
		TransB: true, Accumulate: l.Bias || op.Accumulate,
	})
	return true
}

// lowRank emits u = scale·x·Aᵀ, [rows,rank], if there is an adapter. It emits nothing if
// shareInput has computed u, or the forward pass has kept it for this recomputation.
func (l *linear) lowRank(c *call, x device.Tensor) {
	m, ok := l.adapter(c)
	if !ok {
		return
	}
	if u, kept := c.acts.lowRank.find(l.Name); kept {
		l.u = u
		return
	}
	if !l.joined {
		l.u = l.value(c, ".lora", c.Type, m.Rank)
		l.multiply(c, l.cut, m.A(), device.MatMul{A: l.dropInput(c, x), C: l.u, N: m.Rank, K: l.In, TransB: true})
		scale(c, l.cut, l.u, m.Scale)
	}
	if c.Adapters().KeepLowRank {
		c.acts.lowRank = &keptLowRank{l.Name, l.u, c.acts.lowRank}
	}
}

// keptLowRank lists a block's results of lowRank. It is not a map, because Acts must be comparable.
type keptLowRank struct {
	module string
	u      device.Tensor
	next   *keptLowRank
}

func (k *keptLowRank) find(module string) (u device.Tensor, ok bool) {
	for ; k != nil; k = k.next {
		if k.module == module {
			return k.u, true
		}
	}
	return u, false
}

func scale(e Emitter, cut string, x device.Tensor, factor float64) {
	if factor != 1 {
		e.Emit(cut, &device.Scale{X: x, N: int(x.Len), Factor: float32(factor)})
	}
}

// backward emits the gradients of the trainable parameters, and that of x into dx, adding if addDX.
// As in forward, the adapter's GEMM runs before the base GEMM.
func (l *linear) backward(c *call, x, dy, dx device.Tensor, addDX bool) {
	cut, rows := l.cut+".back", l.rows(c)
	gradient := func(param string, dy, x device.Tensor) {
		l.emit(c, cut, weightGradient(c, param, dy, x, rows), device.Tensor{})
	}
	m, adapted := l.adapter(c)
	if adapted && !l.joined {
		gradient(m.B(), dy, l.u)
		du := l.value(c, ".dlora", c.Type, m.Rank)
		l.multiply(c, cut, m.B(), device.MatMul{A: dy, C: du, N: m.Rank, K: l.Out})
		scale(c, cut, du, m.Scale)
		gradient(m.A(), du, l.dropInput(c, x))
		l.dropGradient(c, dx, addDX, func(dx device.Tensor, add bool) {
			l.multiply(c, cut, m.A(), device.MatMul{A: du, C: dx, N: l.In, K: m.Rank, Accumulate: add})
		})
	}
	l.multiply(c, cut, l.Weight(), device.MatMul{A: dy, C: dx, N: l.In, K: l.Out, Accumulate: addDX || adapted})
	if c.Trains(l.Weight()) {
		gradient(l.Weight(), dy, x)
	}
	if l.Bias && c.Trains(l.Name+".bias") {
		grad, accumulate := c.Grad(l.Name + ".bias")
		c.Emit(cut, &device.BiasBackward{DOut: dy, DBias: grad, M: rows, N: l.Out, Accumulate: accumulate})
	}
}

// weightGradient returns dyᵀ·x as the gradient of a matrix.
func weightGradient(e Emitter, param string, dy, x device.Tensor, rows int) *device.MatMul {
	grad, accumulate := e.Grad(param)
	return &device.MatMul{A: dy, B: x, C: grad, M: int(dy.Len) / rows, N: int(x.Len) / rows, K: rows, TransA: true, Accumulate: accumulate}
}
