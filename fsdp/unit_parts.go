package fsdp

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// A unit of the decoder with both frozen and trained parameters is split in two. The frozen ones keep its
// index. The trained ones form its sibling, which has the same kind, placement and owner, and follows the
// model's units. The builder enters, leaves and reduces both together.

// Parts lists exceptions to which of the model's own parameters train, by name: true trains one
// beside Options.Adapter, and false freezes one without it.
type Parts struct {
	Decoder map[string]bool
	Vision  map[string]bool // it applies with Images.Train
}

func (o *Options) exceptions() Parts {
	if o.Parts == nil {
		return Parts{}
	}
	return *o.Parts
}

// Trains reports whether one of the model's own parameters has master weights, and in training a gradient
// and optimizer state.
func (o *Options) Trains(param string) bool {
	exceptions := o.exceptions().Decoder
	if strings.HasPrefix(param, vision.Prefix) {
		if !o.Images.Train {
			return false
		}
		exceptions = o.exceptions().Vision
	}
	if trains, ok := exceptions[param]; ok {
		return trains
	}
	return o.Adapter == nil && !o.FrozenWeights
}

// Trains implements model.Emitter.
func (b *builder) Trains(param string) bool { return b.plan.Trains(param) }

// TrainsDecoder reports whether Trains holds for any of the decoder's parameters.
func (o *Options) TrainsDecoder() bool {
	if !o.hasDecoderParts() {
		return o.Trains(model.EmbedName)
	}
	return len(o.trainedOf(o.Model.Params())) > 0
}

func (o *Options) hasDecoderParts() bool { return len(o.exceptions().Decoder) > 0 }

// freezesDecoder reports whether training leaves any of the decoder's parameters frozen.
func (o *Options) freezesDecoder() bool { return o.Adapter != nil || o.hasDecoderParts() }

func (o *Options) trainedOf(params []model.Param) []model.Param {
	return slices.DeleteFunc(slices.Clone(params), func(p model.Param) bool { return !o.Trains(p.Name) })
}

// checkParts validates Options.Parts against the model and the adapter.
func (o *Options) checkParts() error {
	if !o.hasDecoderParts() {
		return nil
	}
	unknown := maps.Clone(o.Parts.Decoder)
	for _, p := range o.Model.Params() {
		delete(unknown, p.Name)
		if _, tokens := o.tokenRows(p.Name); len(tokens) > 0 && o.Trains(p.Name) {
			return fmt.Errorf("fsdp: Parts trains %s, and the adapter has token rows for it", p.Name)
		}
	}
	if len(unknown) > 0 {
		return fmt.Errorf("fsdp: Parts names parameters that the decoder lacks: %v", slices.Sorted(maps.Keys(unknown)))
	}
	for unit := range o.Model.Layers + 2 {
		quantized := o.quantizedMatrices(unit)
		if i := slices.IndexFunc(quantized, o.Trains); i >= 0 {
			return fmt.Errorf("fsdp: Parts trains %s, which the base quantizes", quantized[i])
		}
	}
	return nil
}

// addDecoderUnits adds the units of the model's decoder, and decides their kinds and placements.
func (p *Plan) addDecoderUnits() {
	units := p.modelUnits()
	siblings := make([][]model.Param, len(units))
	for i, mu := range units {
		trained := p.trainedOf(mu.Params)
		frozen := len(trained) < len(mu.Params)
		if frozen {
			siblings[i] = trained
			mu.Params = slices.DeleteFunc(mu.Params, func(x model.Param) bool { return p.Trains(x.Name) })
		}
		p.addDecoderUnit(mu, i-1).frozen = frozen
	}
	for i, params := range siblings {
		if len(params) > 0 {
			p.Units[i].sibling = len(p.Units)
			p.addDecoderUnit(model.Unit{Name: units[i].Name + " (trained)", Params: params}, i-1)
		}
	}
}

// addDecoderUnit is addUnit for a block or, if there is no such layer, a table.
func (p *Plan) addDecoderUnit(mu model.Unit, layer int) *Unit {
	u := p.addUnit(mu, dataParallel, p.rows)
	switch {
	case p.usesRing() && 0 <= layer && layer < p.Model.Layers:
		owned := spread{Within: singleOwner}
		u.kind = stageBlock
		u.rows = strategy{owned, owned, owned}
		u.owner = p.ownerOf(layer)
	case p.splitsTables():
		u.kind = splitTable
		u.Len = p.stages() * p.shardTokens() * p.Model.Hidden
		u.Decayed = u.Len
	}
	return u
}

// withSibling calls emit with a unit as the current one, and then with its sibling if it has one.
func (b *builder) withSibling(unit int, emit func()) {
	previous := b.unit
	b.unit = unit
	emit()
	if sibling := b.plan.Units[unit].sibling; sibling != 0 {
		b.unit = sibling
		emit()
	}
	b.unit = previous
}

// reachesEmbedding reports whether the backward pass needs the gradient of the first block's input.
func (o *Options) reachesEmbedding() bool {
	_, tokens := o.tokenRows(model.EmbedName)
	return !o.freezesDecoder() || o.Trains(model.EmbedName) || len(tokens) > 0 || o.Images.Train
}

// firstTrainedBlock returns the lowest block that the backward pass must reach, or Model.Layers if there is none.
func (o *Options) firstTrainedBlock() int {
	if o.reachesEmbedding() {
		return 0
	}
	first := slices.IndexFunc(o.partsByBlock(), func(n int) bool { return n > 0 })
	if first < 0 {
		first = o.Model.Layers
	}
	modules, _ := o.adapterModules()
	for _, m := range modules {
		first = min(first, m.Layer())
	}
	return first
}

// ForwardOnlyBlocks returns how many of the first blocks have no backward pass in a plan with Parts. It is 0 without Parts.
func (o *Options) ForwardOnlyBlocks() int {
	if o.Parts == nil {
		return 0
	}
	return o.firstTrainedBlock()
}

// partsByBlock counts the trained elements of each block's unit. All counts are 0 without Parts.Decoder.
func (o *Options) partsByBlock() []int {
	counts := make([]int, o.Model.Layers)
	if !o.hasDecoderParts() {
		return counts
	}
	for layer, u := range o.modelUnits()[1:][:len(counts)] {
		for _, p := range o.trainedOf(u.Params) {
			counts[layer] += p.Len()
		}
	}
	return counts
}
