package recipe

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// swift imports swift sft and swift rlhf.
type swift struct{ rlhf bool }

// swiftTemplates are its ChatML templates.
var swiftTemplates = map[string]chatFormat{
	"qwen": {system: assistantSystem}, "qwen2_vl": {system: assistantSystem}, "qwen2_5_vl": {system: assistantSystem},
	"qwen2_5":      {system: qwenSystem},
	"qwen2_5_math": {system: `Please reason step by step, and put your final answer within \boxed{}.`},
	"chatml":       {}, "qwen3_nothinking": {}, "qwen3_coder": {}, "qwen3_vl": {},
	"qwq": {opensThinking: true}, "qwen3_thinking": {opensThinking: true},
	"qwen3":   {emptyBlock: maskedBlock},
	"qwen3_5": {emptyBlock: maskedBlock, opensThinking: true, trims: true},
}

func (swift) readKeys(r *Recipe, args []string) error {
	if len(args) > 1 && args[0] == "--config" { // ms-swift 3
		args = args[1:]
	}
	if len(args) > 0 && isConfigFile(args[0]) {
		if err := r.putFile(args[0], "ENV"); err != nil {
			return err
		}
		args = args[1:]
	}
	flags, err := splitFlags(args)
	r.putFlags(flags)
	return err
}

func (s swift) objective(r *Recipe) trainerkeys.Scope {
	if !s.rlhf {
		return trainerkeys.SFT
	}
	switch kind := r.text("rlhf_type"); kind {
	case "grpo":
		return trainerkeys.GRPO
	case "dpo", "simpo", "orpo", "cpo":
	default:
		r.fail("rlhf_type", "%.40q is not supported; dpo, simpo, orpo and grpo are", kind)
	}
	return trainerkeys.DPO
}

func (swift) modelName(r *Recipe) (base, adapter string) {
	return r.hubRevision(r.text("model")), cmp.Or(r.list("adapters")...)
}

func (swift) usesHub(r *Recipe) bool {
	return r.flag("use_hf") || trainerkeys.Equal(r.getenv("USE_HF"), "true")
}

func (s swift) translate(ctx context.Context, r *Recipe) {
	if name := r.text("model"); r.options.Model == "" && hfcache.IsHubName(name) && !s.usesHub(r) && !strings.HasPrefix(name, "Qwen/") {
		r.differs("model", "%s is taken from the Hugging Face Hub, not from ModelScope", name)
	}
	evaluation := s.readEvaluation(r)
	lastOnly := s.carryLossScale(r)
	s.carryLength(r)
	if s.carryData(ctx, r, lastOnly) {
		if evaluation.strategy != "no" {
			r.carryHoldout("split_dataset_ratio")
		}
		s.carryImageLimits(r)
		s.carryVideos(r)
		r.carryChats()
		s.carryTemplate(ctx, r, lastOnly)
		r.noteLineBreak()
	}
	s.carryParts(r)
	if slices.ContainsFunc(r.options.Command, func(word string) bool { return strings.HasPrefix(word, "--train_type") }) {
		r.differs("", "--train_type is from ms-swift 3, whose defaults can differ, such as top_p and rpo_alpha; add those to the command")
	}
	if r.is(trainerkeys.DPO) {
		s.carryPreferences(r)
	} else if r.is(trainerkeys.GRPO) {
		s.carryGRPO(r)
	}
	if n := r.whole("early_stop_interval"); n > 0 {
		r.carry("train.patience", n, "early_stop_interval")
	}
	dtype := r.text("torch_dtype")
	r.carryPrecision(dtype == "float32" && r.isSet("fp16") && !r.flag("bf16"), r.flag("fp16") || dtype == "float16" ||
		dtype == "float32" && !r.isSet("fp16") && !r.flag("bf16"), "torch_dtype")
	r.carryTraining(s.readBatch(r), evaluation)
}

// readBatch accumulates until a step has 16 rows, unless the recipe says otherwise.
func (swift) readBatch(r *Recipe) batch {
	const defaultBatch = 16
	b := batch{perDevice: r.positive(perDeviceKey), accumulation: 1}
	b.gpus, b.source = r.gpus()
	if r.isSet(accumulationKey) {
		b.accumulation = r.positive(accumulationKey)
	} else if !r.is(trainerkeys.GRPO) {
		b.accumulation = divideUp(defaultBatch, b.perDevice*b.gpus)
	}
	switch shared := r.positive("sequence_parallel_size"); {
	case shared == 1:
	case r.is(trainerkeys.GRPO):
		r.refuse("sequence_parallel_size", "it changes how GRPO's completions are counted, which init does not work out")
	case b.gpus%shared != 0:
		r.fail("sequence_parallel_size", "%d does not divide the number of GPUs, %d (from %s)", shared, b.gpus, b.source)
	default:
		b.gpus, b.source = b.gpus/shared, b.source+", divided by sequence_parallel_size"
	}
	return b
}

// readEvaluation follows the keys for saving, unless the recipe has its own.
func (swift) readEvaluation(r *Recipe) evaluation {
	e := evaluation{strategy: r.text("eval_strategy"), stepsKey: "eval_steps"}
	if e.strategy == "" {
		e.strategy = r.text("save_strategy")
	}
	if trainerkeys.Equal(e.strategy, "no") {
		e.strategy = "no"
	}
	if e.strategy == "steps" && !r.isSet(e.stepsKey) {
		e.stepsKey = "save_steps"
	}
	return e
}

// carryLossScale reports whether only a chat's last reply is trained.
func (s swift) carryLossScale(r *Recipe) (lastOnly bool) {
	const key = "loss_scale"
	if s.rlhf && !r.has(key) {
		return true
	}
	for part := range strings.SplitSeq(r.text(key), "+") {
		switch part {
		case "", "default", "ignore_empty_think":
		case "last_round", "last_round_with_ignore_empty_think":
			lastOnly = true
		case "all":
			if s.rlhf {
				r.refuse(key, "only replies are trained")
				break
			}
			r.carry("data.loss", "all", key)
		default:
			r.refuse(key, "%.40q weights tokens, and here a token is either trained or not", part)
		}
	}
	return lastOnly || s.rlhf
}

func (swift) carryLength(r *Recipe) {
	const key = "truncation_strategy"
	limit := lengthLimit{key: "max_length", tokens: r.whole("max_length")}
	switch strategy := r.text(key); {
	case strategy == "delete" || strategy == "" && !r.is(trainerkeys.GRPO):
		limit.drops = true
	case strategy == "left" || strategy == "":
		limit.cuts = "cuts their start"
	case strategy == "right":
		limit.cuts = "always cuts their end"
	default:
		r.refuse(key, "%.40q is not supported; delete, left and right are", strategy)
	}
	if limit.packs = r.is(trainerkeys.SFT) && r.flag("packing"); limit.packs {
		if r.isSet("packing_length") {
			limit.key, limit.tokens = "packing_length", r.positive("packing_length")
		}
		r.differs("packing", "rows are packed in another way, so a step has somewhat other rows")
	} else if r.flag("packing") {
		r.refuse("packing", "a batch of packed pairs or prompts has no fixed number of them")
	}
	r.carryLimit(limit)
}

// templateName infers the template as ms-swift does from its list of models. It returns "" for a model that is not Qwen's.
func (swift) templateName(r *Recipe) string {
	if name := r.text("template"); name != "" {
		return name
	}
	name := strings.ToLower(swiftModelName(r.model.Name) + " " + swiftModelName(r.text("model")) + " " + r.text("model_type"))
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
	}
	switch family := strings.TrimSuffix(hfcache.ModelType(r.model.Dir), "_moe"); {
	case has("deepseek", "qwen3.8", "qwq-32b-preview", "guard"):
		return ""
	case family == "qwen2" && has("2.5-math", "2_5_math"):
		return "qwen2_5_math"
	case family == "qwen2" && has("qwq"):
		return "qwq"
	case family == "qwen2" && has("qwen2.5", "qwen2_5", "qwen25") && !has("-1m"):
		return "qwen2_5"
	case family == "qwen2" && has("qwen2-", "qwen1.5", "-1m"):
		return "qwen"
	case family == "qwen3" && has("nothinking", "instruct-2507", "coder"):
		return "qwen3_nothinking"
	case family == "qwen3" && has("thinking"):
		return "qwen3_thinking"
	case family == "qwen3" && !r.modelThinks() && !has("base"):
		return "qwen3_nothinking"
	case slices.Contains([]string{"qwen3", "qwen3_5", "qwen2_vl", "qwen2_5_vl", "qwen3_vl"}, family):
		return family
	}
	return ""
}

var snapshotPath = lazyregexp.New(`/models(?:--|/)(?:[^/]+?--)?(.+?)/snapshots/`)

// swiftModelName returns the part of a path or a Hub name by which ms-swift recognizes a model.
func swiftModelName(name string) string {
	if match := snapshotPath.FindStringSubmatch("/" + name); match != nil {
		return match[1]
	}
	return strings.ReplaceAll(filepath.Base(name), "___", ".")
}

func (s swift) carryTemplate(ctx context.Context, r *Recipe, lastOnly bool) {
	name := s.templateName(r)
	f, known := swiftTemplates[name]
	f.key, f.name, f.systemKey = "template", name, "template"
	if v := r.get("system"); r.has("system") && (v.text == "" || !v.isNull()) {
		f.system, f.systemKey = strings.ReplaceAll(v.String(), `\n`, "\n"), "system"
		if _, overridden := r.options.Set["data.system"]; strings.HasSuffix(v.text, ".txt") && !overridden {
			f.system = r.readNamedFile("system", v.text)
		}
	}
	if f.system != "" {
		for _, d := range r.allDatasets() {
			r.noteShape(d, emptySystemColumn, "an empty system column gets the default system prompt, whereas ms-swift then uses none")
		}
	}
	if r.rows().reasons {
		r.differs("dataset", "the messages' reasoning fields are trained, whereas ms-swift reads only their content")
	}
	switch {
	case name == "" || name == "deepseek_r1":
		r.keepOwnTemplate(f, "because init cannot tell or write the one that ms-swift has for it")
		return
	case !known:
		r.refuseUnknownTemplate(f, name, slices.Sorted(maps.Keys(swiftTemplates)))
		return
	}
	thinks := f.emptyBlock != noBlock || f.opensThinking
	f.dropsHistory = thinks && lastOnly
	if r.isSet("preserve_thinking") {
		f.dropsHistory = !r.flag("preserve_thinking")
	}
	if !r.is(trainerkeys.GRPO) {
		f.opensThinking = false
		if !r.flag("add_non_thinking_prefix") {
			f.emptyBlock = noBlock
		}
	} else if name == "qwen3_vl" || f.emptyBlock == noBlock && r.isSet("enable_thinking") {
		f.opensThinking = (f.opensThinking || name == "qwen3_vl") && r.flag("enable_thinking")
	}
	if f.emptyBlock == noBlock {
		r.unset(thinkingKey)
	}
	if strings.Contains(r.text("loss_scale"), "ignore_empty_think") && f.emptyBlock == noBlock && r.rows().thinks {
		r.differs("loss_scale", "an empty think block in a reply's text is trained, because the template has no mode without thinking")
	}
	if f.emptyBlock == maskedBlock && r.job.value("data.loss") == "all" {
		r.differs("loss_scale", "the empty think block is trained like all other tokens, whereas ms-swift 4.6 masks it")
	} else if f.emptyBlock == maskedBlock && !r.is(trainerkeys.GRPO) {
		for _, d := range r.allDatasets() {
			if d.filled("chat_template_kwargs") != "" {
				r.differs(d.key, "in rows of %s that set enable_thinking to true, an empty think block is trained, whereas ms-swift masks it", d.path)
			}
		}
		r.differs("", "ms-swift 4.1 trains the empty think block, and keeps Qwen3.5's white space around messages; 4.6 and the run do neither")
	}
	r.carryChatFormat(ctx, f)
}

func (s swift) carryParts(r *Recipe) {
	const key = "tuner_type"
	vision := visionParts{key: "freeze_vit", mergerKey: "freeze_aligner", decoderKey: "freeze_llm", deepStackIsMerger: true}
	if r.model.HasVision {
		vision.encoder, vision.merger, vision.decoder = !r.flag(vision.key), !r.flag(vision.mergerKey), !r.flag(vision.decoderKey)
	}
	rate := 1e-5
	if kind := r.text(key); kind == "full" {
		r.carryFullTraining(key)
		r.addParts("train.freeze", "freeze_parameters", r.list("freeze_parameters")...)
		r.addParts("train.unfreeze", "trainable_parameters", r.list("trainable_parameters")...)
		s.notePrefixes(r)
	} else {
		rate = 1e-4
		if kind != "lora" {
			r.refuse(key, "%.40q is not supported; lora and full are", kind)
		}
		targets, targetsKey := s.readTargets(r)
		r.carryAdapters(adapters{
			rankKey: "lora_rank", alphaKey: "lora_alpha", targetsKey: targetsKey, dropoutKey: "lora_dropout", targets: targets,
			alpha: r.number("lora_alpha"), rankStabilized: r.flag("use_rslora"),
		})
		saved := r.list("modules_to_save")
		for i, name := range saved {
			saved[i] = cmp.Or(map[string]string{"all-embedding": "embed_tokens", "all-norm": "norm"}[name], name)
		}
		r.addSavedModules("modules_to_save", saved)
		if targets != nil { // the keys for freezing apply only to all-linear
			vision.encoder, vision.merger, vision.decoder, vision.adapts = false, false, true, hasNameIn(targets)
		}
	}
	r.carry("train.lr", cmp.Or(r.number("learning_rate"), rate), "learning_rate")
	r.carryQuantization(r.whole("quant_bits"), "quant_bits")
	r.carryVision(vision)
	carryVisionRate(r, vision)
	tokens := r.list("new_special_tokens")
	if len(tokens) == 1 && strings.HasSuffix(tokens[0], ".txt") {
		tokens = strings.Fields(r.readNamedFile("new_special_tokens", tokens[0]))
	}
	r.carryNewTokens("new_special_tokens", tokens)
	if len(r.list("adapters")) > 1 {
		r.refuse("adapters", "only one adapter can be continued")
	}
}

// projectionList matches a target_regex that only lists the ends of module names.
var projectionList = lazyregexp.New(`^\^?\.\*(?:\\\.)?\((?:\?:)?([\w|]+)\)\$?$`)

// readTargets returns the projections that get adapters, or nil for all, and the key that names them.
func (swift) readTargets(r *Recipe) (targets []string, key string) {
	const regexKey = "target_regex"
	targets, pattern := allOr(r.list("target_modules"), "all-linear"), r.text(regexKey)
	if match := projectionList.FindStringSubmatch(pattern); match != nil {
		return strings.Split(match[1], "|"), regexKey
	}
	if pattern != "" && !r.model.IsAdapter { // a continued adapter keeps its targets
		r.refuse(regexKey, `only a list of projections is supported, such as .*\.(q_proj|v_proj); train.freeze leaves layers out`)
	}
	return targets, "target_modules"
}

// carryVisionRate takes ms-swift's two rates, for which there is one key.
func carryVisionRate(r *Recipe, p visionParts) {
	p.encoder = p.encoder || p.adapts != nil && r.job.value("train.vision.train") == "true"
	if !r.rows().usesEncoder() || !p.encoder && !p.merger {
		return
	}
	key, rate := "vit_lr", r.job.number("train.lr")
	if !p.encoder {
		key = "aligner_lr"
	} else if p.merger && cmp.Or(r.number(key), rate) != cmp.Or(r.number("aligner_lr"), rate) {
		r.differs("aligner_lr", "the merger has the vision encoder's rate")
	}
	if r.isSet(key) {
		r.carry("train.vision.lr", r.number(key), key)
	}
}

// carryImageLimits follows qwen_vl_utils, whose limits replace the model's.
func (swift) carryImageLimits(r *Recipe) {
	const defaultMin, defaultMax = 4, 16384
	arguments := r.mapping("model_kwargs")
	for i := 0; arguments != nil && i < len(arguments.names); i++ {
		name := strings.ToUpper(arguments.names[i])
		if !strings.HasSuffix(name, "_PIXELS") && !strings.HasSuffix(name, "_TOKEN_NUM") && !strings.HasPrefix(name, "FPS") {
			r.refuse("model_kwargs", "%.40q is not supported; only the limits of images and videos are", arguments.names[i])
		}
		r.command.env[name] = arguments.items[i].String()
	}
	p, tokenPixels, ok := r.imageProcessor()
	if !ok {
		return
	}
	limit := func(bound string, fallback int) (int, string) {
		if n, err := strconv.Atoi(r.getenv("IMAGE_" + bound + "_TOKEN_NUM")); err == nil {
			return n, "from IMAGE_" + bound + "_TOKEN_NUM"
		} else if n, err := strconv.Atoi(r.getenv(bound + "_PIXELS")); err == nil {
			return n / tokenPixels, "from " + bound + "_PIXELS"
		}
		return fallback, "ms-swift's default for IMAGE_" + bound + "_TOKEN_NUM"
	}
	most, origin := limit("MAX", defaultMax)
	if n := r.whole("max_pixels") / tokenPixels; n > 0 && n < most {
		most, origin = n, "from max_pixels"
		r.differs("max_pixels", "ms-swift resizes an image twice, so a large one can differ by a row and a column of tokens")
	}
	if most > p.MaxTokens() {
		r.differs("max_pixels", "the model's own limit of %d tokens per image applies", p.MaxTokens())
	}
	r.set("data.images.max_tokens", max(min(most, p.MaxTokens()), 1), origin)
	least, origin := limit("MIN", defaultMin)
	r.set("data.images.min_tokens", min(least, int(r.job.number("data.images.max_tokens"))), origin)
}

var layerPrefix = lazyregexp.New(`layers\.[1-9]$`)

// notePrefixes names the parameters that ms-swift takes for the start of other layers' names too.
func (swift) notePrefixes(r *Recipe) {
	for _, key := range []string{"freeze_parameters", "trainable_parameters"} {
		if i := slices.IndexFunc(r.list(key), layerPrefix.MatchString); i >= 0 {
			r.differs(key, "%.80s is one layer here, whereas ms-swift also takes any whose number starts with that digit", r.list(key)[i])
		}
	}
}

func (swift) carryPreferences(r *Recipe) {
	kind, loss := r.text("rlhf_type"), r.text("loss_type")
	beta, weightKey := 0.1, "rpo_alpha"
	switch {
	case kind == "orpo":
		loss, weightKey = kind, ""
		r.differs("rlhf_type", "ORPO's supervised term is the mean over the chosen answer's tokens, as in its paper")
	case kind == "simpo" && (loss == "" || loss == "simpo"):
		loss, beta, weightKey = kind, 2, "cpo_alpha"
	case kind == "cpo" && loss == "simpo":
		weightKey = "cpo_alpha"
	case kind != "dpo":
		r.fail("rlhf_type", "CPO is supported only with loss_type simpo")
	case loss != "" && loss != "sigmoid" && loss != "ipo":
		r.refuse("loss_type", "%.40q has no equivalent in train.dpo.loss_type, which can stand for sigmoid and ipo", loss)
		loss = ""
	}
	r.carry("train.dpo.loss_type", cmp.Or(loss, "sigmoid"), "loss_type", "rlhf_type")
	if r.isSet("beta") {
		beta = r.number("beta")
	}
	r.carry("train.dpo.beta", beta, "beta")
	if loss == "simpo" {
		r.carry("train.dpo.simpo_gamma", r.number("simpo_gamma"), "simpo_gamma")
	}
	if weightKey != "" {
		r.carry("train.dpo.sft_weight", r.number(weightKey), weightKey)
	}
	if r.job.number("train.dpo.sft_weight") > 0 {
		r.differs(weightKey, "the supervised term is the mean over a step's tokens, not over each micro-batch's")
	}
	scale := r.text("loss_scale")
	if r.rows().turns && (strings.HasPrefix(scale, "default") || scale == "" && kind == "orpo" && !r.model.HasVision) {
		r.differs("loss_scale", "a pair's earlier replies are not trained, whereas ms-swift counts them on both sides")
	}
	checkSwiftReference(r)
}

func checkSwiftReference(r *Recipe) {
	r.checkReference("ref_model", "model")
	if own, reference := r.list("adapters"), r.list("ref_adapters"); reference == nil && own != nil {
		r.differs("adapters", "the reference model includes the adapter, whereas ms-swift's is the base without ref_adapters")
	} else if !slices.Equal(own, reference) {
		r.refuse("ref_adapters", "the reference is always the initial model")
	}
}

func (s swift) carryGRPO(r *Recipe) {
	length := cmp.Or(r.whole("response_length"), r.whole("max_new_tokens"), r.positive("max_completion_length"))
	r.carry("train.grpo.max_completion_length", length, "max_completion_length", "max_new_tokens", "response_length")
	if r.flag("dynamic_sample") {
		r.carry("train.grpo.max_sampling_rounds", r.positive("max_resample_times")+1, "dynamic_sample", "max_resample_times")
		r.differs("dynamic_sample", "each round samples only the missing groups")
	}
	if r.job.number("train.grpo.beta") > 0 {
		r.set(klEstimatorKey, "clamped_k3", "as in "+r.trainer.Name)
		checkSwiftReference(r)
	}
	s.carryRewards(r, length)
}
