package model

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The names of parameters outside of blocks, as Hugging Face spells them.
const (
	EmbedName = "model.embed_tokens.weight"
	NormName  = "model.norm.weight"
	headName  = "lm_head.weight"
)

// Init says how a parameter begins where no weights are loaded.
type Init uint8

// The beginnings: matrices from a normal distribution, norms at one, biases at
// zero.
const (
	Normal Init = iota
	One
	Zero
	LogRate // DeltaNet's A_log: the logarithm of a decay rate that is uniform from 0.01 to 16
)

// Param is one parameter of a model.
type Param struct {
	Name  string // Hugging Face's name
	Shape []int  // row-major; matrices are [out,in]
	Decay bool   // whether weight decay applies: to matrices only
	Init  Init
}

// Len returns the number of elements.
func (p Param) Len() int {
	n := 1
	for _, d := range p.Shape {
		n *= d
	}
	return n
}

// Unit is what is sharded, gathered and released together.
type Unit struct {
	Name   string // "embed", "block 0", …, "head", or "embed+head"
	Params []Param
}

// HeadName returns the name of the weights that make logits.
func (c Config) HeadName() string {
	if c.Tied {
		return EmbedName
	}
	return headName
}

// Units returns the model's parameters in units: the embedding, each block,
// and the head with the final norm. Tied, embedding and head are one unit, the
// first, which is used twice.
func (c Config) Units() []Unit {
	embed := matrix(EmbedName, c.Vocab, c.Hidden)
	norm := c.normWeight(NormName, c.Hidden)
	units := []Unit{{Name: "embed", Params: []Param{embed}}}
	if c.Tied {
		units[0] = Unit{Name: "embed+head", Params: []Param{embed, norm}}
	}
	for l := range c.Layers {
		units = append(units, Unit{Name: fmt.Sprintf("block %d", l), Params: c.layerParams(l)})
	}
	if !c.Tied {
		units = append(units, Unit{Name: "head", Params: []Param{matrix(headName, c.Vocab, c.Hidden), norm}})
	}
	return units
}

// Params returns all parameters, unit by unit.
func (c Config) Params() []Param {
	var list []Param
	for _, u := range c.Units() {
		list = append(list, u.Params...)
	}
	return list
}

// NumParams counts all elements, tied weights once.
func (c Config) NumParams() int64 {
	var n int64
	for _, p := range c.Params() {
		n += int64(p.Len())
	}
	return n
}

// ActiveParams is NumParams without the experts that a token does not use.
func (c Config) ActiveParams() int64 {
	x := c.Experts
	return c.NumParams() - 3*int64(c.Layers)*int64(x.Count-x.Chosen)*int64(x.Width)*int64(c.Hidden)
}

// FLOPsPerToken returns the training work of a token at sequence length seqLen: 6 FLOPs per
// active parameter, and three times the sublayers' ContextFLOPs·seqLen. A tied embedding counts once
// and an untied look-up not at all; attention counts as causal; recomputation does not count.
func (c Config) FLOPsPerToken(seqLen int) float64 {
	flops := 6 * float64(c.ActiveParams())
	if !c.Tied {
		flops -= 6 * float64(c.Vocab) * float64(c.Hidden)
	}
	for l := range c.Layers {
		for _, s := range c.Sublayers(l) {
			flops += 3 * float64(s.ContextFLOPs) * float64(seqLen)
		}
	}
	return flops
}

func blockName(layer int) string { return "model.layers." + strconv.Itoa(layer) + "." }

// leaf returns the last part of a dotted name.
func leaf(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

func matrix(name string, out, in int) Param {
	return Param{Name: name, Shape: []int{out, in}, Decay: true}
}

func ones(name string, n int) Param { return Param{Name: name, Shape: []int{n}, Init: One} }

func zeros(name string, n int) Param { return Param{Name: name, Shape: []int{n}, Init: Zero} }

// normWeight returns the weight of a norm that starts with a factor of 1.
func (c Config) normWeight(name string, n int) Param {
	if c.hybrid() {
		return zeros(name, n)
	}
	return ones(name, n)
}

// layerParams lists a block's parameters. Their order decides the order of sums over a unit.
func (c Config) layerParams(layer int) []Param {
	var weights, others []Param
	for _, s := range c.Sublayers(layer) {
		for _, l := range s.Linears {
			w := matrix(l.Weight(), l.Out, l.In)
			if l.Experts > 0 {
				w.Shape = []int{l.Experts, l.Out, l.In}
			}
			weights = append(weights, w)
			if l.Bias {
				others = append(others, zeros(l.Name+".bias", l.Out))
			}
		}
		others = append(others, s.Params...)
	}
	b := blockName(layer)
	return slices.Concat(weights, []Param{c.normWeight(b+mixerNorm, c.Hidden), c.normWeight(b+feedForwardNorm, c.Hidden)}, others)
}

// HeadUnit returns the index of the unit that holds head and final norm.
func (c Config) HeadUnit() int {
	if c.Tied {
		return 0
	}
	return c.Layers + 1
}
