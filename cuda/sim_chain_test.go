//go:build sim && cgo && linux

package cuda_test

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// Dimensions of the test's decoder block: two sequences and grouped-query attention.
const (
	chainSeqs, chainLen      = 2, 40
	chainRows                = chainSeqs * chainLen
	chainDim, chainFFN       = 128, 96
	chainHeads, chainKVHeads = 2, 1
	chainSize                = 64
	chainQ, chainKV          = chainHeads * chainSize, chainKVHeads * chainSize
	chainSteps               = 3
)

// chain runs a decoder block's forward and backward passes over several micro-batches. One stream
// uploads weights and inputs and downloads gradients, while the other computes.
type chain struct {
	t       *testing.T
	d       device.Device
	typ     device.DType
	rng     *rand.Rand
	weights []stagedTensor
	inputs  []stagedTensor
	results []stagedTensor

	forward, backward []device.Op
}

// stagedTensor is a device tensor and its copy in pinned host memory.
type stagedTensor struct {
	name             string
	onDevice, staged device.Tensor
}

func (c *chain) alloc(typ device.DType, n int, in device.Memory) device.Tensor {
	b, err := c.d.Alloc(int64(n)*typ.Size(), in)
	if err != nil {
		c.t.Fatal(err)
	}
	return b.In(typ, 0, int64(n))
}

// activation allocates a tensor that exists only on the device.
func (c *chain) activation(n int) device.Tensor { return c.alloc(c.typ, n, device.Local) }

func (c *chain) stat(n int) device.Tensor { return c.alloc(device.F32, n, device.Local) }

func (c *chain) pair(name string, typ device.DType, n int) stagedTensor {
	return stagedTensor{name, c.alloc(typ, n, device.Local), c.alloc(typ, n, device.Pinned)}
}

// random returns a staged tensor of normally distributed values.
func (c *chain) random(name string, n int, mean, deviation float64) stagedTensor {
	p := c.pair(name, c.typ, n)
	for i := range n {
		optest.Set(p.staged, i, mean+deviation*c.rng.NormFloat64())
	}
	return p
}

// weight returns a random weight tensor, which is uploaded before each forward pass.
func (c *chain) weight(name string, n int, mean, deviation float64) device.Tensor {
	p := c.random(name, n, mean, deviation)
	c.weights = append(c.weights, p)
	return p.onDevice
}

// gradient returns an fp32 tensor that accumulates over micro-batches and is downloaded at the end.
func (c *chain) gradient(name string, n int) device.Tensor {
	p := c.pair(name, device.F32, n)
	c.results = append(c.results, p)
	return p.onDevice
}

// linear is a linear layer with its weight and bias gradients.
type linear struct {
	c                  *chain
	w, dw, bias, dbias device.Tensor
	out, in            int
}

func (c *chain) linear(name string, out, in int, biased bool) *linear {
	l := &linear{c: c, out: out, in: in}
	l.w, l.dw = c.weight(name, out*in, 0, 1/math.Sqrt(float64(in))), c.gradient("d"+name, out*in)
	if biased {
		l.bias, l.dbias = c.weight(name+".bias", out, 0, 1), c.gradient("d"+name+".bias", out)
	}
	return l
}

func (l *linear) forward(x device.Tensor) device.Tensor {
	y := l.c.activation(chainRows * l.out)
	l.c.forward = append(l.c.forward, &device.MatMul{A: x, B: l.w, Bias: l.bias, C: y, M: chainRows, N: l.out, K: l.in, TransB: true})
	return y
}

// backward accumulates the weight and bias gradients and writes dx. If add is set, it adds to dx,
// for an input that several layers share.
func (l *linear) backward(x, dy, dx device.Tensor, add bool) {
	l.c.backward = append(l.c.backward,
		&device.MatMul{A: dy, B: l.w, C: dx, M: chainRows, N: l.in, K: l.out, Accumulate: add},
		&device.MatMul{A: dy, B: x, C: l.dw, M: l.out, N: l.in, K: chainRows, TransA: true, Accumulate: true},
	)
	if !l.bias.Absent() {
		l.c.backward = append(l.c.backward, &device.BiasBackward{DOut: dy, DBias: l.dbias, M: chainRows, N: l.out, Accumulate: true})
	}
}

// build creates the operation lists of the forward and backward passes.
func (c *chain) build() {
	x, dout := c.random("x", chainRows*chainDim, 0, 1), c.random("dout", chainRows*chainDim, 0, 1)
	pos, start := c.pair("pos", device.I32, chainRows), c.pair("start", device.I32, chainRows)
	cos, sin := c.pair("cos", device.F32, chainLen*chainSize/2), c.pair("sin", device.F32, chainLen*chainSize/2)
	for t := range chainRows {
		i, first := t%chainLen, 0
		if i >= 17 {
			first = 17 // a second document starts at this position
		}
		pos.staged.I32()[t], start.staged.I32()[t] = int32(i-first), int32(first)
	}
	for i := range chainLen * chainSize / 2 {
		angle := float64(i/(chainSize/2)) * math.Pow(1e4, -float64(i%(chainSize/2))/(chainSize/2))
		optest.Set(cos.staged, i, math.Cos(angle))
		optest.Set(sin.staged, i, math.Sin(angle))
	}
	c.inputs = []stagedTensor{x, dout, pos, start, cos, sin}

	// The key projection has no bias: softmax is almost invariant to it, so its gradient would be
	// mostly cancellation error.
	w1, w2 := c.weight("norm1", chainDim, 1, 0.2), c.weight("norm2", chainDim, 1, 0.2)
	wq := c.linear("q", chainQ, chainDim, true)
	wk := c.linear("k", chainKV, chainDim, false)
	wv := c.linear("v", chainKV, chainDim, true)
	wo := c.linear("o", chainDim, chainQ, false)
	wg := c.linear("gate", chainFFN, chainDim, false)
	wu := c.linear("up", chainFFN, chainDim, false)
	wd := c.linear("down", chainDim, chainFFN, false)
	scale := float32(1 / math.Sqrt(chainSize))

	// Forward pass: sum = x + attention(x) and y = MLP(sum). Adding y to the residual is left to the
	// next block.
	n1, r1 := c.activation(chainRows*chainDim), c.stat(chainRows)
	c.forward = append(c.forward,
		&device.AddRMSNorm{X: x.onDevice, Weight: w1, Out: n1, RStd: r1, Rows: chainRows, Dim: chainDim, Eps: 1e-6})
	q := wq.forward(n1)
	k := wk.forward(n1)
	v := wv.forward(n1)
	attended, lse := c.activation(chainRows*chainQ), c.stat(chainRows*chainHeads)
	c.forward = append(c.forward,
		&device.QKNormRoPE{
			Q: q, K: k, Pos: pos.onDevice, Cos: cos.onDevice, Sin: sin.onDevice, QOut: q, KOut: k, Rows: chainRows,
			Heads: chainHeads, KVHeads: chainKVHeads, HeadSize: chainSize, Positions: chainLen, Eps: 1e-6,
		},
		&device.Attention{
			Q: q, K: k, V: v, Start: start.onDevice, Out: attended, LSE: lse, Seqs: chainSeqs,
			SeqLen: chainLen, Heads: chainHeads, KVHeads: chainKVHeads, HeadSize: chainSize, Scale: scale,
		},
	)
	p := wo.forward(attended)
	sum := c.activation(chainRows * chainDim)
	n2 := c.activation(chainRows * chainDim)
	r2 := c.stat(chainRows)
	c.forward = append(c.forward, &device.AddRMSNorm{
		X: p, Residual: x.onDevice, Weight: w2, Sum: sum, Out: n2, RStd: r2, Rows: chainRows, Dim: chainDim, Eps: 1e-6,
	})
	gate := wg.forward(n2)
	up := wu.forward(n2)
	gated := c.activation(chainRows * chainFFN)
	c.forward = append(c.forward, &device.SwiGLU{Gate: gate, Up: up, Out: gated, N: chainRows * chainFFN})
	y := wd.forward(gated)
	out := c.pair("y", c.typ, chainRows*chainDim)
	c.forward = append(c.forward, &device.Copy{Src: y, Dst: out.onDevice, N: chainRows * chainDim})

	// Backward pass, starting from dout.
	dgated := c.activation(chainRows * chainFFN)
	dgate := c.activation(chainRows * chainFFN)
	dup := c.activation(chainRows * chainFFN)
	wd.backward(gated, dout.onDevice, dgated, false)
	c.backward = append(c.backward,
		&device.SwiGLUBackward{Gate: gate, Up: up, DOut: dgated, DGate: dgate, DUp: dup, N: chainRows * chainFFN})
	dn2, dsum := c.activation(chainRows*chainDim), c.activation(chainRows*chainDim)
	wg.backward(n2, dgate, dn2, false)
	wu.backward(n2, dup, dn2, true)
	c.backward = append(c.backward, &device.AddRMSNormBackward{
		DOut: dn2, DSum: dout.onDevice, Sum: sum, Weight: w2, RStd: r2, DX: dsum,
		DWeight: c.gradient("dnorm2", chainDim), Rows: chainRows, Dim: chainDim, Accumulate: true,
	})
	dattended := c.activation(chainRows * chainQ)
	dq := c.activation(chainRows * chainQ)
	dk := c.activation(chainRows * chainKV)
	dv := c.activation(chainRows * chainKV)
	wo.backward(attended, dsum, dattended, false)
	var parts device.Tensor
	if n := device.AttentionParts(c.typ, chainSeqs, chainLen, chainHeads, chainKVHeads); n > 1 {
		parts = c.stat(n * 2 * chainRows * chainKV)
	}
	c.backward = append(c.backward,
		&device.AttentionBackward{
			Q: q, K: k, V: v, Start: start.onDevice, Out: attended, LSE: lse,
			DOut: dattended, D: c.stat(chainRows * chainHeads), Parts: parts,
			DQ: dq, DK: dk, DV: dv, Seqs: chainSeqs, SeqLen: chainLen, Heads: chainHeads,
			KVHeads: chainKVHeads, HeadSize: chainSize, Scale: scale,
		},
		&device.QKNormRoPEBackward{
			DQOut: dq, DKOut: dk, Pos: pos.onDevice, Cos: cos.onDevice, Sin: sin.onDevice, DQ: dq, DK: dk,
			Rows: chainRows, Heads: chainHeads, KVHeads: chainKVHeads, HeadSize: chainSize, Positions: chainLen,
		},
	)
	dn1, dx := c.activation(chainRows*chainDim), c.pair("dx", c.typ, chainRows*chainDim)
	wq.backward(n1, dq, dn1, false)
	wk.backward(n1, dk, dn1, true)
	wv.backward(n1, dv, dn1, true)
	c.backward = append(c.backward, &device.AddRMSNormBackward{
		DOut: dn1, DSum: dsum, Sum: x.onDevice, Weight: w1, RStd: r1, DX: dx.onDevice,
		DWeight: c.gradient("dnorm1", chainDim), Rows: chainRows, Dim: chainDim, Accumulate: true,
	})
	c.results = append(c.results, out, dx)
}

// run executes several micro-batches and returns the results. Only events order the two streams.
// Weights are overwritten with NaN between uses, like a resharded FSDP unit's, so a missing wait
// corrupts the results.
func (c *chain) run() ([]stagedTensor, error) {
	compute, move := c.d.NewStream("compute"), c.d.NewStream("move")
	uploaded, used := c.d.NewEvent(), c.d.NewEvent()
	transfer := func(ps []stagedTensor, back bool) {
		for _, p := range ps {
			src, dst := p.staged, p.onDevice
			if back {
				src, dst = dst, src
			}
			move.Launch(&device.Copy{Src: src, Dst: dst, N: int(src.Len)})
		}
	}
	transfer(c.inputs, false)
	for range chainSteps {
		transfer(c.weights, false)
		move.Record(uploaded)
		compute.Wait(uploaded)
		launchAll(compute, c.forward)
		launchAll(compute, c.backward)
		compute.Record(used)
		move.Wait(used)
		for _, p := range c.weights {
			move.Launch(&device.Fill{Dst: p.onDevice, N: int(p.onDevice.Len), Value: float32(math.NaN())})
		}
	}
	transfer(c.results, true)
	if err := move.Sync(); err != nil {
		return nil, err
	}
	return c.results, compute.Sync()
}

// tolerance is the allowed relative RMS difference between two devices' results. Once one sum
// rounds differently, all later roundings are independent. In bf16 each differs by at most 2⁻⁷, or
// √(1/6) of that in RMS. In fp32 a sum of up to 128 terms has an error of √(128/2)·2⁻²⁴ (see
// optest.Tolerance). The 18 operations from x to dx add their errors in quadrature, and the
// tolerance is twice that total.
func tolerance(typ device.DType) float64 {
	if typ == device.BF16 {
		return 2 * math.Sqrt(18) * math.Sqrt(1./6) * 0x1p-7
	}
	return 2 * math.Sqrt(18) * 8 * 0x1p-24
}

func TestDecoderBlockMatchesReferenceDevice(t *testing.T) {
	seed := optest.Rand(t).Uint64()
	for _, typ := range []device.DType{device.F32, device.BF16} {
		plain := testdevice.NewReference()
		defer plain.Close()
		want := runChain(t, plain, typ, seed)
		first := map[string][]byte{} // each result's bytes from the run without graphs
		for _, graphs := range []bool{false, true} {
			t.Run(fmt.Sprintf("%v, graphs %v", typ, graphs), func(t *testing.T) {
				gpu := simulated(t, 1, sim.Config{Seed: seed, Pause: time.Millisecond}, cuda.Options{Graphs: graphs})[0]
				for i, p := range runChain(t, gpu, typ, seed) {
					if !graphs {
						first[p.name] = bytes.Clone(optest.Bytes(p.staged))
					} else if !bytes.Equal(first[p.name], optest.Bytes(p.staged)) {
						t.Errorf("%s has other bits with graphs", p.name)
					}
					var off, all float64
					for j := range int(p.staged.Len) {
						x, y := optest.At(p.staged, j), optest.At(want[i].staged, j)
						off, all = off+(x-y)*(x-y), all+y*y
					}
					if relative := math.Sqrt(off / all); !(relative <= tolerance(typ)) {
						t.Errorf("%s is off by %.3g of its size, want %.3g at most", p.name, relative, tolerance(typ))
					} else {
						t.Logf("%s is off by %.3g of its size, of %.3g", p.name, relative, tolerance(typ))
					}
				}
			})
		}
	}
}

// runChain builds the decoder block with inputs from seed, runs it on d and returns its results.
func runChain(t *testing.T, d device.Device, typ device.DType, seed uint64) []stagedTensor {
	t.Helper()
	c := &chain{t: t, d: d, typ: typ, rng: rand.New(rand.NewPCG(seed, 0))}
	c.build()
	results, err := c.run()
	if err != nil {
		t.Fatal(err)
	}
	return results
}
