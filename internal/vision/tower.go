// Package vision describes the frozen vision encoder of Qwen3.5 and Qwen3-VL, the tower, with its
// mergers: the stored parameters, the forward operations for one image, and their inputs.
//
// Like package model, it must not know ranks, memory addresses or files.
package vision

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// Tower emits the operations of a vision encoder in one compute type.
type Tower struct {
	model.Vision
	Out  int          // width of the features: the decoder's hidden size
	Type device.DType // F32 or BF16; the residual stream and the table of positions are always F32
	GPU  bool         // heads are zero-padded to the sizes of the GPU's attention kernels
}

const (
	normEps = 1e-6
	taps    = 4 // entries of the position table that a patch interpolates
)

func (t Tower) headSize() int { return t.Hidden / t.Heads }

// paddedHeadSize returns the head size in memory. The padding adds nothing to scores or outputs.
func (t Tower) paddedHeadSize() int {
	if t.GPU {
		return (t.headSize() + 63) / 64 * 64
	}
	return t.headSize()
}

// Patches returns the number of patches that are merged into that many tokens.
func (t Tower) Patches(tokens int) int { return tokens * t.MergeSize * t.MergeSize }

// PatchLen returns the number of values in a patch.
func (t Tower) PatchLen() int { return t.Channels * t.TemporalPatchSize * t.PatchSize * t.PatchSize }

// pass is the state of one call of Forward.
type pass struct {
	Tower
	model.Emitter
	in       Inputs
	weights  map[string]device.Tensor
	rows     int           // patches, with padding
	residual device.Tensor // [rows,Hidden] F32, updated in place
}

// Forward emits the encoding of one image. in must have the image's padded size, pos holds the numbers
// from 0 for each patch, and weights has a tensor for each of Weights. outputs, [tokens,Out] each,
// receive the features that replace the embeddings, and then those of the deepstack.
func (t Tower) Forward(e model.Emitter, weights map[string]device.Tensor, in Inputs, pos device.Tensor, outputs []device.Tensor) {
	p := &pass{Tower: t, Emitter: e, in: in, weights: weights, rows: int(pos.Len)}
	delta, merged := p.embed(), 0
	for l := 0; ; l++ {
		next := blockName(l) + "norm1"
		if l == t.Layers {
			next = mergerName + "norm"
		}
		x := p.norm(next, delta) // the residual is now the output of block l−1
		if l > 0 && t.Deepstack>>(l-1)&1 != 0 {
			name := deepstackName(merged)
			merged++
			p.merge(name, p.norm(name+"norm", device.Tensor{}), outputs[merged])
		}
		if l == t.Layers {
			p.merge(mergerName, x, outputs[0])
			return
		}
		x = p.norm(blockName(l)+"norm2", p.attend(blockName(l)+"attn.", x, pos))
		delta = p.linear(blockName(l)+"mlp.linear_fc2", p.gelu(p.linear(blockName(l)+"mlp.linear_fc1", x), true))
	}
}

// embed starts the residual stream with the interpolated positions, and returns the projected patches.
func (p *pass) embed() device.Tensor {
	n := p.rows * p.Hidden
	entries := p.Value("vision position entries", device.F32, taps*n)
	p.Emit("vision.positions", &device.GatherRows{
		Src: p.weights[PositionsName], Index: p.in.Taps, Dst: entries,
		Rows: taps * p.rows, Dim: p.Hidden, SrcRows: p.PositionGrid * p.PositionGrid,
	})
	p.Emit("vision.positions", &device.ScaleRows{X: entries, Weights: p.in.TapWeights, Out: entries, Rows: taps * p.rows, Dim: p.Hidden})
	p.residual = p.Value("vision residual", device.F32, n)
	sum := &device.ReduceSum{Dst: p.residual, N: n}
	for tap := range taps {
		sum.Srcs = append(sum.Srcs, entries.Slice(int64(tap*n), int64(n)))
	}
	p.Emit("vision.positions", sum)
	patches := p.in.Patches
	if p.Type != patches.Type {
		patches = p.Value("vision patches", p.Type, int(patches.Len))
		p.Emit("vision.patches", &device.Cast{Src: p.in.Patches, Dst: patches, N: int(patches.Len)})
	}
	return p.linear(patchModule, patches)
}

// norm adds delta, unless it is absent, to the residual stream, and returns its norm over rows as wide as the weight.
func (p *pass) norm(module string, delta device.Tensor) device.Tensor {
	op := &device.AddLayerNorm{
		Residual: p.residual, Weight: p.weights[module+".weight"], Bias: p.weights[module+".bias"],
		Out: p.Value("vision "+module, p.Type, int(p.residual.Len)), Eps: normEps,
	}
	op.Rows, op.Dim = int(p.residual.Len/op.Weight.Len), int(op.Weight.Len)
	if !delta.Absent() {
		op.X, op.Sum = delta, p.residual
	}
	p.Emit("vision."+module, op)
	return op.Out
}

func (p *pass) linear(module string, x device.Tensor) device.Tensor {
	bias := p.weights[module+".bias"].Len
	y := p.Value("vision "+module, p.Type, int(x.Len/(p.weights[module+".weight"].Len/bias)*bias))
	p.linearTo(module, x, y)
	return y
}

// linearTo takes x as rows of the weight's input width.
func (p *pass) linearTo(module string, x, y device.Tensor) {
	weight, bias := p.weights[module+".weight"], p.weights[module+".bias"]
	p.Emit("vision."+module, &device.MatMul{
		A: x, B: weight, Bias: bias, C: y, M: int(y.Len / bias.Len), N: int(bias.Len), K: int(weight.Len / bias.Len), TransB: true,
	})
}

func (p *pass) gelu(x device.Tensor, tanh bool) device.Tensor {
	p.Emit("vision.gelu", &device.GELU{X: x, Out: x, N: int(x.Len), Tanh: tanh})
	return x
}

func (p *pass) attend(module string, x, pos device.Tensor) device.Tensor {
	q, k, v := p.linear(module+"q", x), p.linear(module+"k", x), p.linear(module+"v", x)
	p.Emit("vision."+module+"rope", &device.QKNormRoPE{
		Q: q, K: k, Pos: pos, Cos: p.in.Cos, Sin: p.in.Sin, QOut: q, KOut: k,
		Rows: p.rows, Heads: p.Heads, KVHeads: p.Heads, HeadSize: p.paddedHeadSize(), RotarySize: p.headSize(), Positions: p.rows,
	})
	out := p.Value("vision "+module+"core", p.Type, int(q.Len))
	p.Emit("vision."+module+"core", &device.AttentionBidirectional{
		Q: q, K: k, V: v, Length: p.in.Length, Out: out,
		Rows: p.rows, Heads: p.Heads, HeadSize: p.paddedHeadSize(), Scale: float32(1 / math.Sqrt(float64(p.headSize()))),
	})
	return p.linear(module+"proj", out)
}

// merge emits a merger's MLP. A token's patches are consecutive, so x is already their concatenation.
func (p *pass) merge(module string, x, out device.Tensor) {
	p.linearTo(module+"linear_fc2", p.gelu(p.linear(module+"linear_fc1", x), false), out)
}
