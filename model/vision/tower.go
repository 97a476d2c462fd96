// Package vision describes the vision encoder of a Qwen model, the [Tower], with its mergers: the
// parameters, the operations of the forward and backward pass for one image, and their inputs.
//
// Like package model, it must not know ranks, memory addresses or files.
package vision

import (
	"math/bits"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// Tower emits the operations of a vision encoder in one compute type.
type Tower struct {
	model.Vision
	Out  int          // width of the features: the decoder's hidden size
	Type device.DType // F32 or BF16; the residual stream is always F32
	GPU  bool         // heads are zero-padded to the sizes of the GPU's attention kernels

	Adapters map[string]model.AdapterModule // the LoRA modules by name
	Frozen   int                            // see FrozenBlocks
}

func (t Tower) headSize() int { return t.Hidden / t.Heads }

// paddedHeadSize returns the head size within attention. The padding adds nothing to scores or outputs.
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

// isWindowed reports whether a block attends only within windows.
func (t Tower) isWindowed(layer int) bool { return t.Window > 0 && t.FullAttention>>layer&1 == 0 }

// deepstackAfter returns the index of the deepstack merger that reads a block's output, if there is one.
func (t Tower) deepstackAfter(layer int) (index int, ok bool) {
	if layer < 0 || t.Deepstack>>layer&1 == 0 {
		return 0, false
	}
	return bits.OnesCount64(t.Deepstack & (1<<layer - 1)), true
}

// pass is the state of one call of Forward or Backward.
type pass struct {
	Tower
	model.Emitter
	design visionfamily.Design
	in     Inputs
	rows   int  // patches, with padding
	saves  bool // a backward pass follows, so no activation that it reads is overwritten
}

func (t Tower) newPass(e model.Emitter, in Inputs, saves bool) *pass {
	return &pass{Tower: t, Emitter: e, design: visionfamily.Of(t.Family), in: in, rows: int(in.Pos.Len), saves: saves}
}

// Forward emits the encoding of one image, whose padded size in has. outputs, [tokens,Out] each, receive
// the features that replace the embeddings, and then those of the deepstack.
func (t Tower) Forward(e model.Emitter, in Inputs, outputs []device.Tensor) {
	p := t.newPass(e, in, false)
	s, _ := p.embed()
	for l := range t.Layers + 1 {
		x := p.inputNorm(l, s)
		p.mergeAt(l, x, outputs)
		if l < t.Layers {
			s, _ = p.block(l, x)
		}
	}
}

// Backward emits a forward pass, and then adds the image's terms to the gradients of the parameters or
// adapters. dOutputs are the gradients of Forward's outputs, and zero in the padding. The last kept blocks
// keep their activations, and the others are recomputed from their inputs.
//
// The emitter must remove the operations that contribute to no gradient.
func (t Tower) Backward(e model.Emitter, in Inputs, dOutputs []device.Tensor, kept int) {
	_, backward := t.newPass(e, in, true).blocks(kept)
	backward(dOutputs)
}

// ForwardForBackward is Forward whose activations the returned backward pass reads. Of the mergers it
// reads only the inputs. The emitter must remove operations as for Backward.
func (t Tower) ForwardForBackward(e model.Emitter, in Inputs, outputs []device.Tensor) (backward func(dOutputs []device.Tensor)) {
	p := t.newPass(e, in, true)
	inputs, blocksBackward := p.blocks(t.Layers)
	for l, x := range inputs {
		p.mergeAt(l, x, outputs)
	}
	return func(dOutputs []device.Tensor) {
		inputs[t.Layers] = p.inputNorm(t.Layers, model.Stream{Residual: inputs[t.Layers].sum})
		blocksBackward(dOutputs)
	}
}

// blocks emits the embedding and the blocks. inputs has the results of inputNorm, by layer. backward
// reads that slice, and includes both passes of the mergers.
func (p *pass) blocks(kept int) (inputs []normed, backward func(dOutputs []device.Tensor)) {
	s, embedBackward := p.embed()
	inputs = make([]normed, p.Layers+1)
	blockBackward := make([]func(gradient) gradient, p.Layers)
	for l := range p.Layers {
		inputs[l] = p.inputNorm(l, s)
		s, blockBackward[l] = p.block(l, inputs[l])
	}
	inputs[p.Layers] = p.inputNorm(p.Layers, s)
	return inputs, func(dOutputs []device.Tensor) {
		g := p.mergeBackward(mergerName, inputs[p.Layers], dOutputs[0], gradient{})
		for l := p.Layers - 1; l >= 0; l-- {
			if i, ok := p.deepstackAfter(l); ok {
				if l < p.Frozen { // a trained norm that added to g would need the later blocks' backward pass
					g = gradient{}
				}
				g = p.mergeBackward(deepstackName(i), p.deepstackNorm(i, inputs[l+1].sum), dOutputs[1+i], g)
			}
			if l < p.Layers-kept {
				_, blockBackward[l] = p.block(l, p.inputNorm(l, model.Stream{Residual: inputs[l].sum}))
			}
			g = blockBackward[l](g)
		}
		embedBackward(g)
	}
}

// mergeAt emits the mergers that read x, the result of inputNorm for a layer.
func (p *pass) mergeAt(layer int, x normed, outputs []device.Tensor) {
	if i, ok := p.deepstackAfter(layer - 1); ok {
		p.merge(deepstackName(i), p.deepstackNorm(i, x.sum), outputs[1+i])
	}
	if layer == p.Layers {
		p.merge(mergerName, x, outputs[0])
	}
}

// KeptBlocks returns how many blocks can keep their activations in Backward, for an image of that many
// tokens, within about that many bytes. The last block always does, since its backward pass comes first.
func (t Tower) KeptBlocks(tokens int, bytes int64) int {
	width := 3*t.Hidden + 4*t.Heads*t.paddedHeadSize() + 2*t.MLP
	if visionfamily.Of(t.Family).MLP.Activation == visionfamily.SwiGLU {
		width += t.MLP
	}
	ranks := 0
	for _, m := range t.Adapters {
		ranks += m.Rank
	}
	rows := int64(t.Patches(tokens))
	residual := rows * int64(t.Hidden) * device.F32.Size()
	block := residual + rows*int64(width+ranks/t.Layers)*t.Type.Size()
	bytes -= int64(t.Layers)*residual + block // all blocks' inputs, and one block's gradients
	return int(min(max(bytes/block, 1), int64(t.Layers)))
}

// inputNorm emits the first norm of a block, or after the last block that of the merger.
func (p *pass) inputNorm(layer int, s model.Stream) normed {
	if layer == p.Layers {
		return p.norm(mergerName+p.design.MergerNorm, s)
	}
	return p.norm(blockName(layer)+"norm1", s)
}

func (p *pass) deepstackNorm(i int, residual device.Tensor) normed {
	return p.norm(deepstackName(i)+p.design.MergerNorm, model.Stream{Residual: residual})
}

// block emits a block from its first norm's result on. backward includes that norm.
func (p *pass) block(layer int, x normed) (_ model.Stream, backward func(gradient) gradient) {
	name := blockName(layer)
	attended, attentionBackward := p.attention(layer, x.out)
	mid := p.norm(name+"norm2", model.Stream{Residual: x.sum, Delta: attended})
	y := p.like(name+"mlp", x.out)
	mlpBackward := p.mlp(name+"mlp.", p.design.MLP, mid.out, y)
	return model.Stream{Residual: mid.sum, Delta: y}, func(g gradient) gradient {
		g = p.normBackward(mid, mlpBackward(g.rounded), g)
		return p.normBackward(x, attentionBackward(g.rounded), g)
	}
}

// merge emits a merger's MLP. A token's patches are consecutive, so x is already their concatenation.
func (p *pass) merge(name string, x normed, out device.Tensor) {
	if p.in.Slot.Absent() {
		p.mlp(name, p.design.Merger, x.out, out)
		return
	}
	y := p.like(name+"windows", out)
	p.mlp(name, p.design.Merger, x.out, y)
	p.permute(y, p.in.Slot, out)
}

// mergeBackward emits both passes of a merger's MLP, and adds the gradient of its norm's input to g.
func (p *pass) mergeBackward(name string, x normed, dOut device.Tensor, g gradient) gradient {
	backward := p.mlp(name, p.design.Merger, x.out, p.like(name+"out", dOut))
	return p.normBackward(x, backward(p.inWindowOrder(dOut)), g)
}

// inWindowOrder returns x, which has a row for each token in raster order, in the order of the blocks' rows.
func (p *pass) inWindowOrder(x device.Tensor) device.Tensor {
	if p.in.Order.Absent() {
		return x
	}
	ordered := p.like("windows", x)
	p.permute(x, p.in.Order, ordered)
	return ordered
}

func (p *pass) permute(src, index, dst device.Tensor) {
	tokens := int(index.Len)
	p.emit("windows", &device.GatherRows{Src: src, Index: index, Dst: dst, Rows: tokens, Dim: int(src.Len) / tokens, SrcRows: tokens})
}
