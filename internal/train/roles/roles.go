// Package roles decides whether each of a model's parameters is frozen, adapted or trained, from
// train.freeze, train.unfreeze and the settings of LoRA and the vision encoder.
package roles

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// role is what training does to a parameter.
type role uint8

const (
	frozen  role = iota
	adapted      // frozen, with an adapter if it is one of LoRA's targets
	trained
)

// Selection holds the settings that decide the roles.
type Selection struct {
	Freeze, Unfreeze []string
	Vision           bool // train.vision.train
	Rank             int  // of LoRA, or 0
	Alpha            float64
}

// roleOf is the only place that decides a parameter's role. tied is model.Config.Tied.
func (s Selection) roleOf(param string, tied bool) role {
	switch {
	case anyMatches(s.Unfreeze, param, tied):
		return trained
	case anyMatches(s.Freeze, param, tied), !s.Vision && strings.HasPrefix(param, vision.Prefix):
		return frozen
	case s.Rank > 0:
		return adapted
	}
	return trained
}

// HasPatterns reports whether train.freeze or train.unfreeze is set.
func (s Selection) HasPatterns() bool { return len(s.Freeze)+len(s.Unfreeze) > 0 }

// TrainsTower reports whether any of the vision encoder is trained or adapted. Check rejects a Freeze that leaves none.
func (s Selection) TrainsTower() bool {
	return s.Vision || slices.ContainsFunc(s.Unfreeze, func(source string) bool { return parsePattern(source).inTower() })
}

// ApplyToDecoder sets the decoder's roles in o, whose adapter has all of LoRA's targets.
func (s Selection) ApplyToDecoder(o *fsdp.Options) {
	if !s.HasPatterns() {
		return
	}
	s.dropAdapters(o)
	// Only with Parts may the adapter be empty until ApplyToTower, and does the search count the blocks without one.
	if exceptions := s.exceptions(o.Model.Params(), o.Model.Tied); len(exceptions) > 0 || o.Adapter != nil {
		o.Parts = &fsdp.Parts{Decoder: exceptions}
	}
}

// ApplyToTower sets the vision encoder's roles in o, if it has images. It follows ApplyToDecoder.
func (s Selection) ApplyToTower(o *fsdp.Options) {
	if o.Images.MaxTokens == 0 || !s.TrainsTower() {
		return
	}
	o.Images.Train = true
	if o.Adapter != nil {
		o.Adapter = peft.WithTower(o.Adapter, o.Images.Vision, o.Model.Hidden, s.Rank, s.Alpha)
		s.dropAdapters(o)
	}
	if exceptions := s.exceptions(vision.Params(o.Images.Vision, o.Model.Hidden), false); len(exceptions) > 0 {
		o.Parts = &fsdp.Parts{Decoder: cmp.Or(o.Parts, &fsdp.Parts{}).Decoder, Vision: exceptions}
	}
}

// dropAdapters removes the adapters of weights with another role.
func (s Selection) dropAdapters(o *fsdp.Options) {
	if o.Adapter == nil {
		return
	}
	o.Adapter = new(*o.Adapter)
	o.Adapter.Modules = slices.DeleteFunc(slices.Clone(o.Adapter.Modules), func(m model.AdapterModule) bool {
		return s.roleOf(m.Weight(), false) != adapted
	})
}

// exceptions returns a field of fsdp.Parts.
func (s Selection) exceptions(params []model.Param, tied bool) map[string]bool {
	exceptions := map[string]bool{}
	trainsByDefault := s.Rank <= 0 // LoRA freezes the model's own parameters
	for _, p := range params {
		trains := s.roleOf(p.Name, tied) == trained
		if trains != trainsByDefault {
			exceptions[p.Name] = trains
		}
	}
	return exceptions
}

// Trained returns the model's own parameters that o trains, in the order of an export.
func Trained(o *fsdp.Options) []model.Param {
	return slices.DeleteFunc(allParams(o), func(p model.Param) bool { return !o.Trains(p.Name) })
}

// FrozenInDecoder returns the decoder's parameters that o does not train, with or without adapters.
func FrozenInDecoder(o *fsdp.Options) []model.Param {
	return slices.DeleteFunc(o.Model.Params(), func(p model.Param) bool { return o.Trains(p.Name) })
}

// allParams returns the decoder's parameters, and the vision encoder's if o has images.
func allParams(o *fsdp.Options) []model.Param {
	if o.Images.MaxTokens == 0 {
		return o.Model.Params()
	}
	return append(o.Model.Params(), vision.Params(o.Images.Vision, o.Model.Hidden)...)
}
