package recipe

import (
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/model"
)

// This file carries what a script trains, from the parameters of its model.

// carryParts carries the adapters, the frozen parts and the vision encoder.
func (s pythonScript) carryParts(r *Recipe) {
	const key = "requires_grad"
	trained, trainedVision := splitVision(s.Model.Trained)
	frozen, frozenVision := splitVision(s.Model.Frozen)
	images := r.rows().usesEncoder()
	if s.Model.LoRA == nil {
		r.set("train.lora.rank", 0, "the script's model has no adapter")
		r.rejectAdapterAsBase("model", "to train all weights")
		patterns := r.cover(frozen, trained)
		if images {
			r.carryVision(visionParts{encoder: trainedVision != nil, merger: trainedVision != nil, decoder: true, key: key, mergerKey: key})
		}
		if images && trainedVision != nil {
			patterns = append(patterns, r.cover(frozenVision, trainedVision)...)
		}
		r.setParts("train.freeze", key, patterns)
	} else {
		s.carryLoRA(r, append(frozen, trained...))
		patterns := r.cover(trained, frozen)
		if images {
			patterns = append(patterns, r.cover(trainedVision, frozenVision)...)
		}
		r.setParts("train.unfreeze", "modules_to_save", patterns)
	}
	if s.unquantizedModel() != "" {
		r.differs("model", "the run quantizes the 16-bit model itself, whereas %s may keep some layers in 16 bits", s.Model.Name)
	}
	if s.Model.Bits == 4 {
		r.putDefault("bnb_4bit_quant_type", s.Model.QuantType)
	}
	r.carryQuantization(s.Model.Bits, "quantization_config")
}

// carryLoRA takes the names of the decoder's parameters.
func (s pythonScript) carryLoRA(r *Recipe, parameters []string) {
	l := s.Model.LoRA
	modules, vision := splitVision(l.Modules)
	var targets, skipped []string
	for _, module := range modules {
		targets = append(targets, targetName(module))
	}
	targets = slices.Compact(slices.Sorted(slices.Values(targets)))
	for _, name := range parameters {
		module, _ := strings.CutSuffix(name, ".weight")
		if slices.Contains(targets, targetName(module)) && !slices.Contains(modules, module) {
			skipped = append(skipped, module)
		}
	}
	all := slices.Sorted(slices.Values(peft.ProjectionsOf(peft.NewSpec(r.model.Config, 1, 1, nil))))
	if slices.Equal(targets, all) && r.model.Config.Experts.Count == 0 {
		targets = nil
	}
	for name, v := range map[string]any{"lora_r": l.Rank, "lora_alpha": l.Alpha, "lora_dropout": l.Dropout, "lora_target_modules": targets} {
		r.values[name] = parseInline(toJSON(v))
	}
	a := adapters{
		rankKey: "lora_r", alphaKey: "lora_alpha", targetsKey: "lora_target_modules", dropoutKey: "lora_dropout",
		alpha: l.Alpha, rankStabilized: l.RankStabilized, targets: targets,
	}
	if r.is(trainerkeys.GRPO) && r.flag("disable_dropout") {
		a.dropoutKey = ""
	}
	r.carryAdapters(a)
	if slices.ContainsFunc(modules, isRoutedExperts) && !r.model.IsAdapter {
		chosen := r.model.Config.Experts.Chosen
		r.differs(a.rankKey, "a token's %d experts share the rank, so each has %d, whereas PEFT gives each projection of an expert %d",
			chosen, max(l.Rank/chosen, 1), l.Rank)
	}
	if !r.model.IsAdapter {
		r.setParts("train.freeze", a.targetsKey, r.cover(skipped, modules))
	}
	parts := visionParts{decoder: modules != nil, adapts: func(module string) bool { return slices.Contains(vision, module) }}
	parts.key, parts.mergerKey, parts.decoderKey = a.targetsKey, a.targetsKey, a.targetsKey
	r.carryVision(parts)
	if r.rows().usesEncoder() && slices.Contains(vision, "visual.patch_embed.proj") {
		r.differs(a.targetsKey, "the vision encoder's patch projection gets no adapter")
	}
}

func isRoutedExperts(module string) bool { return strings.Contains(module, ".experts.") }

// targetName returns the name that a module has in train.lora.targets.
func targetName(module string) string { return model.ShortModuleName(module, isRoutedExperts(module)) }

var (
	decoderPrefix = lazyregexp.New(`^(model\.language_model|language_model\.model)\.`)
	layerNumber   = lazyregexp.New(`^(model\.layers|visual\.blocks)\.\d+`)
)

// splitVision returns the names in the decoder and in the vision encoder, as our patterns have them.
func splitVision(names []string) (decoder, vision []string) {
	for _, name := range names {
		if rest := strings.TrimPrefix(name, "model."); strings.HasPrefix(rest, "visual.") {
			vision = append(vision, rest)
		} else {
			decoder = append(decoder, decoderPrefix.ReplaceAllString(name, "model."))
		}
	}
	return decoder, vision
}

// cover returns few patterns that match all of names, and none of others.
func (r *Recipe) cover(names, others []string) (patterns []string) {
	mixed := map[string]bool{"model": true} // the prefixes that match too much
	for _, name := range others {
		for parts := strings.Split(name, "."); len(parts) > 0; parts = parts[:len(parts)-1] {
			mixed[strings.Join(parts, ".")] = true
		}
	}
	byWildcard := map[string][]string{}
	for _, name := range names {
		parts, n := strings.Split(name, "."), 1
		for n < len(parts) && mixed[strings.Join(parts[:n], ".")] {
			n++
		}
		prefix := strings.Join(parts[:n], ".")
		if wildcard := layerNumber.ReplaceAllString(prefix, "$1.*"); !slices.Contains(byWildcard[wildcard], prefix) {
			byWildcard[wildcard] = append(byWildcard[wildcard], prefix)
		}
	}
	encoder, _ := r.model.Vision() // without one, no name is in it
	for _, wildcard := range slices.Sorted(maps.Keys(byWildcard)) {
		layers := r.model.Config.Layers
		if strings.HasPrefix(wildcard, "visual.") {
			layers = encoder.Layers
		}
		if len(byWildcard[wildcard]) == layers {
			patterns = append(patterns, wildcard)
		} else {
			patterns = append(patterns, byWildcard[wildcard]...)
		}
	}
	return patterns
}
