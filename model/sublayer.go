package model

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// Sublayer describes one half of a block, without the norm before it: the mixer, through which
// tokens see each other, or the feed-forward network. Layers of one model may differ.
type Sublayer struct {
	// Linears are the projections that can have an adapter. A mixer's last one is its output
	// projection, from which on rows are independent.
	Linears []Linear
	// Params are the parameters other than the weights and biases of Linears.
	Params []Param

	ContextFLOPs  int  // forward FLOPs per token besides those of the parameters, divided by the sequence length
	SavedWidth    int  // a lower bound on the elements per token that selective recomputation keeps
	CoreWidth     int  // elements per token of the compute type that Decoder.RecomputeAroundCore reuses; part of SavedWidth
	CoreF32Width  int  // the same for fp32 elements, which SavedWidth omits
	CacheWidth    int  // elements per token in each tensor of the block's Cache; 0 without a KV cache
	ConvState     int  // elements per sequence in Cache.Conv
	State         int  // elements per sequence in Cache.State; not 0 in a recurrent mixer, which reads Inputs.Links
	HeadSize      int  // elements of a query or key head; 0 without heads
	Rotary        bool // it applies RoPE, and so reads Inputs.Pos, Cos and Sin
	SupportsTrees bool // it honors Inputs.End, or its rows are independent
}

// Role says which part of a block a Linear belongs to.
type Role uint8

// The roles of a Linear.
const (
	RoleOther Role = iota
	RoleAttention
	RoleDeltaNet
	RoleMLP
	RoleRouter // chooses the routed experts
	RoleRoutedExperts
	RoleSharedExpert
	RoleSharedExpertGate // weights the shared expert's output
)

// Linear is a projection y = x·Wᵀ + bias.
type Linear struct {
	Name     string // the module, such as model.layers.0.self_attn.q_proj
	Role     Role
	In, Out  int
	Bias     bool
	Quantize bool // an NF4 or int8 base quantizes W
	Router   bool // y is the F32 logits that weight experts; new adapters leave it out unless they name it

	// With Experts, W is that many matrices, [Experts,Out,In], of which a token uses Chosen.
	Experts, Chosen int
}

// ActiveParams counts the elements of W that one token uses.
func (l Linear) ActiveParams() int { return max(l.Chosen, 1) * l.In * l.Out }

// Weight returns the name of the parameter W.
func (l Linear) Weight() string { return AdapterModule{Name: l.Name, Experts: l.Experts}.Weight() }

// ShortName returns the name in a list of LoRA targets, such as q_proj or experts.down_proj.
func (l Linear) ShortName() string { return ShortModuleName(l.Name, l.Role == RoleRoutedExperts) }

// sublayer emits one half of a block. A value serves one forward pass, and keeps what the
// backward pass reads. The Decoder owns the norms and the residual stream. All tensors that the
// methods take and return are [Rows,Hidden].
type sublayer interface {
	describe() Sublayer
	// forward returns the output for the normalized input x. A mixer must end with
	// call.output, and must decode if call.decoding is set. If call.kept is set, it
	// reuses that value's results instead of emitting its core.
	forward(c *call, x device.Tensor) (y device.Tensor)
	// recompute emits the cheap operations of forward again, and keeps the new results
	// in place of the old, which can then be freed early.
	recompute(c *call)
	// backward returns the gradient of x, and must not overwrite dy. A mixer must begin
	// with call.outputBackward.
	backward(c *call, x, dy device.Tensor) (dx device.Tensor)
}

// sublayerKind creates the sublayer of a layer.
type sublayerKind func(c Config, layer int) sublayer

// sublayerKinds has every kind. Each adds itself in its file.
var sublayerKinds []sublayerKind

// sublayers creates a layer's mixer and feed-forward network.
func (c Config) sublayers(layer int) (mixer, feedForward sublayer) {
	f, _ := familyOf(c.Family)
	if f.block == nil {
		return defaultBlock(c, layer)
	}
	return f.block(c, layer)
}

// Sublayers describes a layer's mixer and feed-forward network, in that order.
func (c Config) Sublayers(layer int) [2]Sublayer {
	mixer, feedForward := c.sublayers(layer)
	return [2]Sublayer{mixer.describe(), feedForward.describe()}
}

// Recurrent reports whether any mixer has a state. Unlike a KV cache, a state cannot be cut back to a prefix.
func (c Config) Recurrent() bool {
	f, _ := familyOf(c.Family)
	for l := range c.Layers {
		if f.block == nil && !c.DeltaNet.has(l) { // planning asks for every micro-batch, and creating sublayers is slow
			continue
		}
		if c.Sublayers(l)[0].State > 0 {
			return true
		}
	}
	return false
}

// Linears returns the Linears of a layer's two sublayers.
func (c Config) Linears(layer int) []Linear {
	s := c.Sublayers(layer)
	return slices.Concat(s[0].Linears, s[1].Linears)
}

// LinearNames returns the short names, such as q_proj, of the Linears of all supported models.
func LinearNames() (names []string) {
	for _, kind := range sublayerKinds {
		for _, l := range kind(Config{}, 0).describe().Linears {
			if name := l.ShortName(); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}
