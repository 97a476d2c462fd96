package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// llamaFactory imports llamafactory-cli train.
type llamaFactory struct{}

// llamaFactoryTemplates are its ChatML templates. Those with a block are its reasoning templates.
var llamaFactoryTemplates = map[string]chatFormat{
	"qwen": {system: qwenSystem}, "qwen2_vl": {system: assistantSystem}, "chatml": {}, "smollm": {},
	"smollm2":       {system: "You are a helpful AI assistant named SmolLM, trained by Hugging Face."},
	"qwen3_nothink": {}, "qwen3_vl_nothink": {}, "qwen3_5_nothink": {},
	"qwen3": {emptyBlock: trainedBlock}, "qwen3_vl": {emptyBlock: trainedBlock},
	"qwen3_5": {emptyBlock: trainedBlock}, "qwen3_6": {emptyBlock: trainedBlock},
}

func (llamaFactory) readKeys(r *Recipe, args []string) error {
	if len(args) == 0 {
		return errors.New("llamafactory-cli train needs the recipe's YAML file, or its flags")
	}
	if !isConfigFile(args[0]) {
		flags, err := splitFlags(args)
		r.putFlags(flags)
		r.command.interpolates = false
		return err
	}
	return cmp.Or(r.putFile(args[0], ""), r.putOverrides(args[1:], false))
}

func (llamaFactory) objective(r *Recipe) trainerkeys.Scope {
	switch stage := r.text("stage"); stage {
	case "dpo":
		return trainerkeys.DPO
	case "sft", "pt":
	default:
		r.fail("stage", "%.40q is not supported; the stages sft, dpo and pt are", stage)
	}
	return trainerkeys.SFT
}

func (llamaFactory) modelName(r *Recipe) (base, adapter string) {
	base = r.hubRevision(r.text("model_name_or_path"))
	if adapters := r.commaList("adapter_name_or_path"); len(adapters) == 1 && !r.flag("create_new_adapter") {
		return base, adapters[0]
	}
	return base, ""
}

// hubRevision adds model_revision to a model's name.
func (r *Recipe) hubRevision(name string) string {
	if revision := r.text("model_revision"); revision != "" && revision != "main" && revision != "master" && hfcache.IsHubName(name) {
		return name + "@" + revision
	}
	return name
}

func (l llamaFactory) translate(ctx context.Context, r *Recipe) {
	if r.has("do_train") && !r.flag("do_train") || !r.has("do_train") && (r.has("do_predict") || r.has("do_eval")) {
		r.fail("do_train", "this recipe does not train; use gofsdp eval or gofsdp generate")
	}
	isText := r.text("stage") == "pt"
	l.carryLength(r, isText)
	if l.carryData(ctx, r, isText) {
		r.carryHoldout("val_size")
		r.carryPixels("image_min_pixels", "image_max_pixels")
		l.carryVideos(r)
		if isText {
			r.differs("stage", "a document ends with the model's end-of-text token, which the template may replace in LLaMA-Factory")
		} else {
			r.carryChats()
			l.carryTemplate(ctx, r)
			r.noteLineBreak()
		}
	}
	l.carryParts(r)
	if r.is(trainerkeys.DPO) {
		l.carryPreferences(r)
	}
	if n := r.whole("early_stopping_steps"); n > 0 {
		r.carry("train.patience", n, "early_stopping_steps")
	}
	if r.flag("train_from_scratch") {
		r.carry("train.weights", "fresh", "train_from_scratch")
	}
	halves := r.flag("bf16") || r.has("pure_bf16") && r.flag("pure_bf16")
	r.carryPrecision(!halves && !r.is(trainerkeys.LoRA), r.flag("fp16"), "bf16") // trained weights are cast to f32
	r.carryTraining(r.readBatch(), r.readEvaluation())
}

func (llamaFactory) carryLength(r *Recipe, isText bool) {
	limit := lengthLimit{key: "cutoff_len", tokens: r.positive("cutoff_len"), cuts: "shortens the end of the prompt and the answer in proportion"}
	limit.packs = !r.is(trainerkeys.DPO) && (r.flag("packing") || r.flag("neat_packing") || isText && !r.isSet("packing"))
	if isText {
		r.carry("data.whole_rows", !limit.packs, "packing")
	}
	if limit.packs {
		r.differs("packing", "rows are packed in another way, and never attend to each other, so a step has somewhat other rows")
	}
	r.carryLimit(limit)
}

func (llamaFactory) carryTemplate(ctx context.Context, r *Recipe) {
	name := r.text("template")
	f, known := llamaFactoryTemplates[name]
	f.key, f.name, f.systemKey = "template", name, "template"
	if v := r.get("default_system"); v.quoted || !v.isNull() {
		f.system, f.systemKey = v.text, "default_system"
	}
	switch {
	case name == "" || name == "deepseekr1":
		r.keepOwnTemplate(f, "whose think blocks and system prompt LLaMA-Factory may write otherwise")
		return
	case !known:
		r.refuseUnknownTemplate(f, name, slices.Sorted(maps.Keys(llamaFactoryTemplates)))
		return
	case f.emptyBlock != noBlock:
		f.dropsHistory = (r.is(trainerkeys.DPO) || r.flag("mask_history")) && !r.flag("preserve_thinking")
		if !r.flag("enable_thinking") {
			f.emptyBlock, f.dropsReasoning = maskedBlock, r.isSet("enable_thinking")
		}
	}
	r.carryChatFormat(ctx, f)
}

func (l llamaFactory) carryParts(r *Recipe) {
	const key = "finetuning_type"
	vision := visionParts{key: "freeze_vision_tower", mergerKey: "freeze_multi_modal_projector", decoderKey: "freeze_language_model"}
	if r.model.HasVision {
		vision.encoder, vision.merger, vision.decoder = !r.flag(vision.key), !r.flag(vision.mergerKey), !r.flag(vision.decoderKey)
	}
	switch kind := r.text(key); kind {
	case "lora":
		targets := allOr(r.commaList("lora_target"), "all")
		r.carryAdapters(adapters{
			rankKey: "lora_rank", alphaKey: "lora_alpha", targetsKey: "lora_target", dropoutKey: "lora_dropout", targets: targets,
			alpha: cmp.Or(r.number("lora_alpha"), 2*r.number("lora_rank")), rankStabilized: r.flag("use_rslora"),
		})
		r.addSavedModules("additional_target", r.commaList("additional_target"))
		if r.flag("resize_vocab") && !r.isSet("additional_target") || l.addsTokens(r) && !r.isSet("additional_target") {
			r.addParts("train.unfreeze", "resize_vocab", "embed_tokens", "lm_head")
		}
		if targets != nil && vision.encoder {
			vision.adapts = hasNameIn(targets)
		}
		if vision.merger && r.rows().usesEncoder() {
			r.differs(vision.mergerKey, "the merger stays frozen; under LoRA, LLaMA-Factory adapts only those of its layers that share a target's name")
		}
		vision.encoder, vision.merger = vision.encoder && targets == nil, false
	case "freeze":
		r.carryFullTraining(key)
		l.carryTrainedLayers(r)
		if vision.encoder && r.rows().usesEncoder() {
			r.refuse(vision.key, "with finetuning_type: freeze, it trains the encoder's blocks of the same numbers; list those in train.unfreeze")
		}
		vision.encoder, vision.decoder = false, true
	default:
		if kind != "full" {
			r.refuse(key, "%.40q is not supported; lora, freeze and full are", kind)
		}
		r.carryFullTraining(key)
	}
	r.carryQuantization(r.whole("quantization_bit"), "quantization_bit")
	r.carryVision(vision)
	r.carryNewTokens("add_tokens", r.commaList("add_tokens"))
	r.carryNewTokens("add_special_tokens", r.commaList("add_special_tokens"))
	if _, adapter := l.modelName(r); adapter == "" && r.isSet("adapter_name_or_path") {
		r.refuse("adapter_name_or_path", "adapters are not merged at the start; merge them with gofsdp checkpoint export, and pass the result with --model")
	} else if adapter != "" && r.is(trainerkeys.DPO) {
		r.differs("adapter_name_or_path", "the reference model includes the adapter, whereas LLaMA-Factory's is the base")
	}
}

// addsTokens reports whether LLaMA-Factory turns on resize_vocab by itself.
func (llamaFactory) addsTokens(r *Recipe) bool {
	return r.isSet("add_tokens") || r.isSet("add_special_tokens")
}

func (llamaFactory) carryTrainedLayers(r *Recipe) {
	const key = "freeze_trainable_layers"
	n, layers := r.whole(key), r.model.Config.Layers
	first, last := max(layers-n, 0), layers-1
	if n < 0 {
		first, last = 0, min(-n, layers)-1
	}
	r.addParts("train.freeze", "finetuning_type", "decoder")
	for _, module := range r.commaList("freeze_trainable_modules") {
		pattern := fmt.Sprintf("layers.%d-%d", first, last)
		if n != 0 && module == "all" {
			r.addParts("train.unfreeze", key, pattern)
		} else if n != 0 {
			r.addParts("train.unfreeze", key, pattern+"."+module)
		}
	}
	for _, module := range r.commaList("freeze_extra_modules") {
		if module == "norm" { // LLaMA-Factory matches parts of names
			r.addParts("train.unfreeze", "freeze_extra_modules", "input_layernorm", "post_attention_layernorm")
			if r.model.Config.QKNorm {
				r.addParts("train.unfreeze", "freeze_extra_modules", "q_norm", "k_norm")
			}
		}
		r.addParts("train.unfreeze", "freeze_extra_modules", module)
	}
}

func (llamaFactory) carryPreferences(r *Recipe) {
	loss := r.job.value("train.dpo.loss_type")
	if loss == "simpo" {
		r.carry("train.dpo.simpo_gamma", r.number("simpo_gamma"), "simpo_gamma")
	}
	weight := r.number("pref_ftx")
	r.carry("train.dpo.sft_weight", weight, "pref_ftx")
	if weight > 0 {
		r.differs("pref_ftx", "the supervised term weights all tokens equally, not all pairs")
	}
	r.checkReference("ref_model", "model_name_or_path")
}

// checkReference refuses a reference model other than the one that is trained.
func (r *Recipe) checkReference(key, modelKey string) {
	if name := r.text(key); name != "" && name != r.text(modelKey) {
		r.refuse(key, "the reference is always the initial model")
	}
}
