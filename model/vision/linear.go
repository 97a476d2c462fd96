package vision

import "github.com/gofsdp/gofsdp/device"

// linear emits one use of a linear layer, with its adapter if it has one. Its output may be several
// tensors that divide the features equally, as q, k and v do; they share the adapter's A.
type linear struct {
	*pass
	name              string
	inWidth, outWidth int
	hasBias           bool

	x device.Tensor // the input, [tokens or patches,inWidth]
	u device.Tensor // scale·x·Aᵀ
}

// linear returns a layer with a bias.
func (p *pass) linear(module string) *linear {
	out := int(p.Weight(module + ".bias").Len)
	return &linear{pass: p, name: module, inWidth: int(p.Weight(module+".weight").Len) / out, outWidth: out, hasBias: true}
}

// part returns the ith of n equal parts of t.
func part(t device.Tensor, i, n int) device.Tensor {
	size := t.Len / int64(n)
	return t.Slice(int64(i)*size, size)
}

func (l *linear) forward(x device.Tensor) device.Tensor {
	y := l.value(l.name, l.Type, int(x.Len)/l.inWidth*l.outWidth)
	l.forwardTo(x, y)
	return y
}

// forwardTo emits y = x·Wᵀ + bias + u·Bᵀ.
func (l *linear) forwardTo(x device.Tensor, ys ...device.Tensor) {
	l.x = x
	rows, width := int(x.Len)/l.inWidth, l.outWidth/len(ys)
	m, adapted := l.Tower.Adapters[l.name]
	if adapted {
		l.u = l.value(l.name+".lora", l.Type, rows*m.Rank)
		l.emit(l.name, &device.MatMul{A: x, B: l.Weight(m.A()), C: l.u, M: rows, N: m.Rank, K: l.inWidth, TransB: true})
		l.scale(l.name, l.u, m.Scale)
	}
	for i, y := range ys {
		op := &device.MatMul{A: x, B: part(l.Weight(l.name+".weight"), i, len(ys)), C: y, M: rows, N: width, K: l.inWidth, TransB: true}
		if l.hasBias {
			op.Bias = part(l.Weight(l.name+".bias"), i, len(ys))
		}
		l.emit(l.name, op)
		if adapted {
			l.emit(l.name, &device.MatMul{
				A: l.u, B: part(l.Weight(m.B()), i, len(ys)), C: y, M: rows, N: width,
				K: m.Rank, TransB: true, Accumulate: true,
			})
		}
	}
}

// backward emits the gradients of the trained parameters, and returns that of the input. It adds the
// latter to dx, unless that is absent.
func (l *linear) backward(dx device.Tensor, dys ...device.Tensor) device.Tensor {
	add := !dx.Absent()
	if !add {
		dx = l.like(l.name+".dx", l.x)
	}
	m, adapted := l.Tower.Adapters[l.name]
	if adapted {
		du := l.like(l.name+".dlora", l.u)
		l.weightGradient(m.B(), l.u, dys...)
		l.inputGradient(m.B(), du, false, dys...)
		l.scale(l.name+".back", du, m.Scale)
		l.weightGradient(m.A(), l.x, du)
		l.inputGradient(m.A(), dx, add, du)
	}
	l.inputGradient(l.name+".weight", dx, add || adapted, dys...)
	if l.Trains(l.name + ".weight") {
		l.weightGradient(l.name+".weight", l.x, dys...)
	}
	if l.hasBias && l.Trains(l.name+".bias") {
		for i, dy := range dys {
			sum := part(l.grad(l.name+".bias"), i, len(dys))
			l.emit(l.name+".back", &device.BiasBackward{DOut: dy, DBias: sum, M: int(dy.Len / sum.Len), N: int(sum.Len), Accumulate: true})
		}
	}
	return dx
}

// inputGradient emits dx = dy·W for a matrix, or adds that to dx.
func (l *linear) inputGradient(param string, dx device.Tensor, add bool, dys ...device.Tensor) {
	rows := int(l.x.Len) / l.inWidth
	for i, dy := range dys {
		l.emit(l.name+".back", &device.MatMul{
			A: dy, B: part(l.Weight(param), i, len(dys)), C: dx,
			M: rows, N: int(dx.Len) / rows, K: int(dy.Len) / rows, Accumulate: add || i > 0,
		})
	}
}

// weightGradient adds dyᵀ·x to the gradient of a matrix.
func (l *linear) weightGradient(param string, x device.Tensor, dys ...device.Tensor) {
	rows := int(l.x.Len) / l.inWidth
	for i, dy := range dys {
		l.emit(l.name+".back", &device.MatMul{
			A: dy, B: x, C: part(l.grad(param), i, len(dys)),
			M: int(dy.Len) / rows, N: int(x.Len) / rows, K: rows, TransA: true, Accumulate: true,
		})
	}
}

func (l *linear) scale(name string, x device.Tensor, factor float64) {
	if factor != 1 {
		l.emit(name, &device.Scale{X: x, N: int(x.Len), Factor: float32(factor)})
	}
}
