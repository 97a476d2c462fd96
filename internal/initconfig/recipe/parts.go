package recipe

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model/vision"
)

// This file carries what is trained: adapters, frozen parts and the vision encoder.

// adapters are a recipe's LoRA settings, with the keys that they are from.
type adapters struct {
	rankKey, alphaKey, targetsKey string
	dropoutKey                    string // "" if the trainer has none
	alpha                         float64
	targets                       []string // nil for all linear layers
	rankStabilized                bool
}

func (r *Recipe) carryFullTraining(key string) {
	if !r.model.IsAdapter {
		r.carry("train.lora.rank", 0, key)
	}
	r.rejectAdapterAsBase(key, "to train all weights")
}

// rejectAdapterAsBase rejects an adapter that the recipe names as its model, and not as the adapter to continue.
func (r *Recipe) rejectAdapterAsBase(key, purpose string) {
	if _, continued := r.importer.modelName(r); continued == "" && r.model.IsAdapter {
		r.refuse(key, "the model is an adapter, which can be continued only with its own rank, alpha and targets; "+
			"%s, merge it with gofsdp checkpoint export, and pass the result as --model", purpose)
	}
}

func (r *Recipe) carryAdapters(a adapters) {
	r.scopes = append(r.scopes, trainerkeys.LoRA)
	r.rejectAdapterAsBase(a.rankKey, "for new adapters")
	if r.model.IsAdapter { // it keeps its own rank, alpha, targets and dropout
		return
	}
	rank := r.positive(a.rankKey)
	r.carry("train.lora.rank", rank, a.rankKey)
	if a.rankStabilized {
		r.set("train.lora.alpha", a.alpha*math.Sqrt(float64(rank)), a.alphaKey+" × the square root of the rank, for use_rslora")
	} else {
		r.carry("train.lora.alpha", a.alpha, a.alphaKey)
	}
	r.carryTargets(a)
	if a.dropoutKey == "" {
		return
	}
	dropout := r.number(a.dropoutKey)
	if r.is(trainerkeys.SFT) {
		r.carry("train.lora.dropout", dropout, a.dropoutKey)
	} else if dropout > 0 && r.is(trainerkeys.GRPO) {
		r.differs(a.dropoutKey, "GRPO has no dropout here, whereas %s keeps its %g", r.trainer.Name, dropout)
	} else {
		r.used[a.dropoutKey] = false // the preference trainers turn it off
	}
}

func (r *Recipe) carryTargets(a adapters) {
	known := peft.ProjectionsOf(peft.NewSpec(r.model.Config, 1, 1, nil))
	var targets, unknown []string
	for _, target := range a.targets {
		if slices.Contains(known, target) {
			targets = append(targets, target)
		} else {
			unknown = append(unknown, target)
		}
	}
	if unknown != nil && r.job.value("train.lora.targets") == "" {
		r.refuse(a.targetsKey, "%.80s cannot get an adapter; this model's projections are %s", strings.Join(unknown, ", "), strings.Join(known, ", "))
	}
	if targets == nil {
		targets = []string{peft.AllLinear}
	}
	r.carry("train.lora.targets", targets, a.targetsKey)
	if a.targets == nil && r.model.Config.Experts.Count > 0 {
		r.differs(a.targetsKey, "the experts get adapters, and the routers none; in %s, that depends on the release of transformers",
			r.trainer.Name)
	}
}

// allOr returns nil if targets is only the word for all linear layers.
func allOr(targets []string, all string) []string {
	if len(targets) == 1 && targets[0] == all {
		return nil
	}
	return targets
}

// carryQuantization takes the bits of a frozen base, or 0.
func (r *Recipe) carryQuantization(bits int, key string) {
	switch {
	case bits == 0:
		if r.is(trainerkeys.LoRA) && r.result != nil {
			r.set("train.lora.base", "full", "the script's model is not quantized")
		} else if r.is(trainerkeys.LoRA) {
			r.carry("train.lora.base", "full", key)
		}
		return
	case !r.is(trainerkeys.LoRA):
		r.refuse(key, "only a base under adapters can be quantized")
	case bits == 4:
		r.carry("train.lora.base", peft.NF4, key)
		r.differs(key, "NF4's scales are always stored in the same way, whatever the recipe says of double quantization")
	case bits == 8:
		r.carry("train.lora.base", peft.Int8, key)
		r.differs(key, "the int8 base is gofsdp's own format, and not that of bitsandbytes")
	default:
		r.refuse(key, "a base can have 4 or 8 bits, not %d", bits)
	}
	r.scopes = append(r.scopes, trainerkeys.Quantized)
}

var modulePrefix = lazyregexp.New(`^(model\.)?(language_model\.)?`)

// addParts appends to train.freeze or train.unfreeze. It takes names as transformers or our own patterns have them.
func (r *Recipe) addParts(ours, key string, names ...string) {
	var patterns []string
	for _, name := range names {
		patterns = append(patterns, cmp.Or(strings.Trim(modulePrefix.ReplaceAllString(name+".", ""), "."), "decoder"))
	}
	r.setParts(ours, key, patterns)
}

// addSavedModules unfreezes the modules whose names end with any of the suffixes, as modules_to_save does in the releases
// of PEFT that LLaMA-Factory and ms-swift accept. There, norm also names input_layernorm and q_norm.
func (r *Recipe) addSavedModules(key string, suffixes []string) {
	names := slices.Clone(suffixes)
	for _, p := range r.model.Config.Params() {
		parts := strings.Split(p.Name, ".")
		module := parts[len(parts)-2]
		isSaved := slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(module, suffix) })
		if isSaved && !slices.Contains(names, module) {
			names = append(names, module)
		}
	}
	r.addParts("train.unfreeze", key, names...)
}

// setParts is addParts for our own patterns.
func (r *Recipe) setParts(ours, key string, patterns []string) {
	if patterns == nil {
		return
	}
	parts := append(parseInline(cmp.Or(r.job.value(ours), "[]")).strings(), patterns...)
	r.carry(ours, parts, key)
	isEmbedding := func(part string) bool { return part == "lm_head" || strings.HasSuffix(part, "embed_tokens") }
	if ours == "train.unfreeze" && r.is(trainerkeys.LoRA) && r.model.Config.Tied && slices.ContainsFunc(parts, isEmbedding) {
		r.differs(key, "the embedding and the head stay tied, so both are trained, whereas PEFT trains a copy of each that is named")
	}
}

// carryNewTokens takes the tokens that a key adds.
func (r *Recipe) carryNewTokens(key string, tokens []string) {
	if tokens == nil {
		return
	}
	r.carry("train.new_tokens", append(parseInline(cmp.Or(r.job.value("train.new_tokens"), "[]")).strings(), tokens...), key)
	r.differs(key, "the new tokens are not special, start from the mean of their former pieces, and are always trained")
}

// visionParts says which parts of a multimodal model a recipe trains.
type visionParts struct {
	encoder, merger, decoder bool
	deepStackIsMerger        bool   // Qwen3-VL's further mergers count as the merger, and not as the encoder
	key                      string // that decides about the encoder
	mergerKey, decoderKey    string

	adapts func(module string) bool // if set, it selects the encoder's linears in place of encoder and merger
}

// carryVision follows carryAdapters. Without images or videos, the encoder gets no gradient in any trainer.
func (r *Recipe) carryVision(p visionParts) {
	if !r.model.HasVision {
		return
	}
	if !p.decoder {
		r.addParts("train.freeze", p.decoderKey, "decoder")
	}
	if !r.rows().usesEncoder() {
		return
	}
	if p.adapts != nil {
		r.setParts("train.freeze", p.key, r.selectEncoderLinears(&p))
	}
	mergers := []string{"visual.merger"}
	if p.deepStackIsMerger && strings.HasPrefix(hfcache.ModelType(r.model.Dir), "qwen3_vl") {
		mergers = append(mergers, "visual.deepstack_merger_list")
	}
	lora := r.is(trainerkeys.LoRA)
	r.carry("train.vision.train", p.encoder || p.merger && lora, p.key, p.mergerKey)
	switch {
	case p.encoder && !p.merger:
		r.addParts("train.freeze", p.mergerKey, mergers...)
	case p.merger && !p.encoder && lora:
		r.addParts("train.freeze", p.key, "visual.blocks")
	case p.merger && !p.encoder:
		r.addParts("train.unfreeze", p.mergerKey, mergers...)
	}
	if p.encoder || p.merger {
		r.set("train.vision.lr", 0, "the decoder's rate, as in "+r.trainer.Name)
	}
	if r.job.value("train.vision.train") == "true" && r.job.number("train.lora.dropout") > 0 {
		r.differs(p.key, "the vision encoder's adapters have no dropout")
	}
}

// selectEncoderLinears completes p for adapters on only some linears, and returns the patterns of the others.
func (r *Recipe) selectEncoderLinears(p *visionParts) (frozen []string) {
	v, err := r.model.Vision()
	if err != nil {
		r.fail(p.key, "%v", err)
		return nil
	}
	var adapted, others []string
	for _, l := range vision.Linears(v, r.model.Config.Hidden) {
		if name := strings.TrimPrefix(l.Name, "model."); p.adapts(name) {
			adapted = append(adapted, name)
		} else {
			others = append(others, name)
		}
	}
	p.encoder, p.merger = adapted != nil, adapted != nil
	if adapted == nil {
		return nil
	}
	return r.cover(others, adapted)
}

// hasNameIn is PEFT's rule for a list of targets, by which those of the decoder also match the MLPs of Qwen2.5-VL's encoder.
// It returns nil for all linear layers.
func hasNameIn(targets []string) func(module string) bool {
	if targets == nil {
		return nil
	}
	return func(module string) bool {
		return slices.ContainsFunc(targets, func(target string) bool { return strings.HasSuffix(module, "."+target) })
	}
}

// imageProcessor returns the model's, if the rows have images.
func (r *Recipe) imageProcessor() (_ pixels.Processor, tokenPixels int, ok bool) {
	if !r.model.HasVision || !r.rows().images {
		return pixels.Processor{}, 0, false
	}
	p, err := pixels.ReadProcessor(textfile.Read, r.model.Dir) // reading the rows reports an error
	side := p.PatchSize * p.MergeSize
	return p, side * side, err == nil
}

// carryPixels takes the limits that a trainer applies before the model's own. Without keys, there are only those.
func (r *Recipe) carryPixels(minKey, maxKey string) {
	p, tokenPixels, ok := r.imageProcessor()
	if !ok {
		return
	}
	if maxKey == "" {
		r.set("data.images.max_tokens", p.MaxTokens(), "the model's own limit, as in "+r.trainer.Name)
		return
	}
	most := min(cmp.Or(r.whole(maxKey), p.MaxPixels), p.MaxPixels)
	r.carry("data.images.max_tokens", max(max(most, p.MinPixels)/tokenPixels, 1), maxKey)
	if least := r.whole(minKey); least > p.MinPixels {
		r.carry("data.images.min_tokens", min(least/tokenPixels, int(r.job.number("data.images.max_tokens"))), minKey)
	}
	r.differs(maxKey, "%s resizes an image twice, so one outside the limits can differ by a row and a column of tokens", r.trainer.Name)
}
