package recipe

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// mlx imports mlx_lm lora.
type mlx struct{}

// mlxBits finds the bits in the name of a model that MLX has quantized.
var mlxBits = lazyregexp.New(`(?i)(-mlx)?-(\d)-?bit(-mlx|-dwq)?/?$`)

func (mlx) readKeys(r *Recipe, args []string) error {
	if i := slices.Index(args, "-c"); i >= 0 {
		args = slices.Replace(slices.Clone(args), i, i+1, "--config")
	}
	flags, err := splitFlags(args)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(flags, func(f flagValue) bool { return f.name == "config" }); i >= 0 {
		file, err := readMapping(flags[i].value.String())
		if err != nil {
			return err
		}
		r.putTree("", file)
	}
	r.putFlags(flags)
	return nil
}

func (mlx) objective(*Recipe) trainerkeys.Scope { return trainerkeys.SFT }

// modelName returns the original of a Qwen model that MLX's users have converted.
func (mlx) modelName(r *Recipe) (base, adapter string) {
	base = r.text("model")
	if owner, name, _ := strings.Cut(base, "/"); (owner == "mlx-community" || owner == "Qwen") && strings.HasPrefix(name, "Qwen") {
		base = "Qwen/" + mlxBits.ReplaceAllString(strings.TrimSuffix(name, "-bf16"), "")
	}
	return base, ""
}

func (m mlx) translate(ctx context.Context, r *Recipe) {
	if !r.flag("train") {
		r.fail("train", "this recipe does not train; add --train, or use gofsdp eval")
	}
	r.carryLimit(lengthLimit{key: "max_seq_length", tokens: r.positive("max_seq_length"), cuts: "always cuts their end"})
	m.carryData(ctx, r)
	m.carryParts(r)
	m.carryOptimizer(r)
	size, accumulation := r.positive("batch_size"), r.positive("grad_accumulation_steps")
	r.carryExamplesPerStep(size*accumulation, "batch_size", "grad_accumulation_steps")
	if accumulation > 1 && size == 1 {
		r.set("train.loss_mean", "examples", "MLX averages each micro-batch by itself, and each has one example")
		r.set("data.share_prefixes", false, "for train.loss_mean")
	} else if accumulation > 1 {
		r.differs("batch_size", "the loss is the mean over a step's tokens, whereas MLX averages each micro-batch by itself")
	}
	steps, every := max(r.positive("iters")/accumulation, 1), divideUp(r.positive("steps_per_eval"), accumulation)
	m.carrySchedule(r, steps)
	r.job.schedule = func(int) {
		r.job.steps = steps
		if r.options.Set["train.epochs"] == "" {
			r.carry("train.steps", steps, "iters", "grad_accumulation_steps")
		}
		if r.hasHeldOut() {
			r.carry("train.eval_every", every, "steps_per_eval")
		}
		r.dropUnusedStops()
	}
}

func (m mlx) carryData(ctx context.Context, r *Recipe) {
	const key = "data"
	name := text.ExpandHome(r.text(key))
	training, heldOut := []*dataset{localDataset(key, filepath.Join(name, "train.jsonl"))}, []*dataset(nil)
	if valid := filepath.Join(name, "valid.jsonl"); hfcache.Exists(valid) {
		heldOut = []*dataset{localDataset(key, valid)}
	} else if !hfcache.Exists(name) && hfcache.IsHubName(name) {
		training = []*dataset{{key: key, path: hubPath(name, "", "", "train")}}
		r.differs(key, "a Hub dataset's split valid is not read; name it with --set data.validation")
	}
	if !r.useDatasets(ctx, key, training, heldOut) {
		return
	}
	r.carry("data.loss", map[bool]string{false: "all", true: "completion"}[r.flag("mask_prompt")], "mask_prompt")
	for _, d := range r.allDatasets() {
		m.chooseLayout(r, d)
	}
	if r.flag("mask_prompt") && r.rows().turns {
		r.refuse("mask_prompt", "MLX trains only a chat's last message, and the run every reply; give the earlier ones a weight of 0, and ignore the key")
	}
	r.differs("", "MLX also trains one padding token after each row, and the run does not")
	r.carryDatasets()
}

func (mlx) chooseLayout(r *Recipe, d *dataset) {
	switch {
	case d.rows.has("prompt") && d.rows.has("completion"):
		d.layout.rows = "prompt_completion"
	case d.rows.has("messages"):
		d.layout.rows = "messages"
	case d.rows.has("text"):
		d.layout = layout{rows: "text", textKey: "text"}
		r.unset("data.loss")
		r.set("data.whole_rows", true, "as in "+r.trainer.Name)
		return
	case !r.namesColumns():
		r.fail(d.key, "%s has neither messages, nor prompt and completion, nor text; name its columns with --prompt-column and --answer-column", d.path)
	}
	r.noteUnreadColumns(d, "tools")
	r.carryChats()
	r.renderWhole()
	r.noteReplyTokens()
}

// carryParts follows MLX, which trains only the last blocks, also without adapters.
func (mlx) carryParts(r *Recipe) {
	const kindKey, targetsKey = "fine_tune_type", "lora_parameters.keys"
	switch kind := r.text(kindKey); kind {
	case "full":
		r.carryFullTraining(kindKey)
		r.setParts("train.freeze", kindKey, []string{"embed_tokens", "model.norm", "lm_head"})
	default:
		r.refuse(kindKey, "%.40q is not supported; lora and full are", kind)
		fallthrough
	case "lora":
		a := adapters{rankKey: "lora_parameters.rank", alphaKey: "lora_parameters.scale", targetsKey: targetsKey, dropoutKey: "lora_parameters.dropout"}
		a.alpha = r.number(a.alphaKey) * r.number(a.rankKey)
		for _, module := range r.list(targetsKey) {
			a.targets = append(a.targets, module[strings.LastIndex(module, ".")+1:])
			if !strings.Contains(module, ".") {
				r.refuse(targetsKey, "%.40q matches nothing in MLX, which needs a name such as self_attn.q_proj", module)
			}
		}
		r.carryAdapters(a)
	}
	bits := 0
	if match := mlxBits.FindStringSubmatch(r.text("model")); match != nil {
		bits, _ = strconv.Atoi(match[2])
		r.differs("model", "the run quantizes the 16-bit model itself, in another format than MLX's")
	}
	r.carryQuantization(bits, "model")
	switch n, layers := r.whole("num_layers"), r.model.Config.Layers; {
	case n > layers:
		r.fail("num_layers", "the model has only %d layers, so MLX refuses it too", layers)
	case 0 < n && n < layers:
		r.setParts("train.freeze", "num_layers", []string{fmt.Sprint("layers.0-", layers-n-1)})
	}
}

func (mlx) carryOptimizer(r *Recipe) {
	name := strings.ToLower(r.text("optimizer"))
	if name != "adam" && name != "adamw" {
		r.refuse("optimizer", "%.40q is not supported; adam and adamw are", name)
		name = "adam"
	}
	prefix := "optimizer_config." + name + "."
	r.carryBetas(prefix + "betas")
	r.carry("train.optimizer.eps", r.number(prefix+"eps"), prefix+"eps")
	r.carry("train.optimizer.skip_bias_correction", !r.flag(prefix+"bias_correction"), prefix+"bias_correction")
	r.set("train.clip", 0, "as in "+r.trainer.Name)
	r.set("train.optimizer.weight_decay", 0, "Adam has none")
	if name == "adamw" {
		r.carry("train.optimizer.weight_decay", r.number(prefix+"weight_decay"), prefix+"weight_decay")
	}
	if r.job.number("train.optimizer.weight_decay") > 0 && !r.is(trainerkeys.LoRA) {
		r.differs("", "norms and biases get no weight decay")
	}
}

func (mlx) carrySchedule(r *Recipe, steps int) {
	const key, argumentsKey = "lr_schedule.name", "lr_schedule.arguments"
	r.job.warmupKey = "lr_schedule.warmup"
	warmup := r.whole(r.job.warmupKey)
	r.carryWarmupSteps(warmup)
	r.carry("train.schedule", "constant", key)
	if !r.isSet(key) {
		r.carry("train.lr", r.number("learning_rate"), "learning_rate")
		return
	}
	var arguments [3]float64 // the peak, and then for cosine_decay the steps and the end
	for i, argument := range r.list(argumentsKey) {
		if x, err := strconv.ParseFloat(argument, 64); err == nil && i < len(arguments) {
			arguments[i] = x
		} else {
			r.fail(argumentsKey, "expected up to three numbers")
		}
	}
	r.carry("train.lr", arguments[0], argumentsKey)
	schedule, decay, end := "cosine", int(arguments[1]), arguments[2]
	if name := r.text(key); name == "linear_schedule" {
		schedule, decay, end = "linear", int(arguments[2]), arguments[1]
	} else if name != "cosine_decay" {
		r.refuse(key, "%.40q is not supported; cosine_decay and linear_schedule are", name)
		return
	}
	r.carry("train.schedule", schedule, key)
	r.carry("train.min_lr", end, argumentsKey)
	if decay != steps-warmup {
		r.differs(argumentsKey, "the rate decays over the %d steps after the warm-up, whereas MLX's decay takes %d", steps-warmup, decay)
	}
}
