package recipe

import (
	"cmp"
	"context"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// verlSFT imports verl.trainer.sft_trainer.
type verlSFT struct{}

var verlSFTKeys = rolloutKeys{
	schedule: "optim.lr_scheduler_type", minRatio: "optim.min_lr_ratio", betas: "optim.betas", tower: "model.freeze_vision_tower",
	rank: "model.lora_rank", alpha: "model.lora_alpha", targets: "model.target_modules", exclude: "model.exclude_modules",
}

func (verlSFT) readKeys(r *Recipe, args []string) error { return r.putOverrides(args, true) }

func (verlSFT) objective(*Recipe) trainerkeys.Scope { return trainerkeys.SFT }

func (verlSFT) modelName(r *Recipe) (base, adapter string) {
	if r.has("model.path") {
		base = r.text("model.path")
	}
	return base, r.text("model.lora_adapter_path")
}

func (v verlSFT) translate(ctx context.Context, r *Recipe) {
	limit := lengthLimit{key: "data.max_length", tokens: r.positive("data.max_length"), cuts: "cuts their end"}
	if r.text("data.truncation") == "error" {
		limit.cuts = "stops with an error"
	}
	r.carryLimit(limit)
	if key := "model.custom_chat_template"; r.isSet(key) && r.options.ChatTemplate == "" {
		r.carry("data.chat_template", r.writeFile("template.jinja", r.text(key)), key)
	}
	v.carryData(ctx, r)
	keys := verlSFTKeys
	if r.isSet("optim.warmup_style") {
		keys.schedule = "optim.warmup_style"
	}
	r.carryRolloutParts(keys)
	r.carryRolloutOptimizer(keys)
	v.carrySteps(r)
}

func (verlSFT) carryData(ctx context.Context, r *Recipe) {
	if !r.useDatasets(ctx, "data.train_files", r.localDatasets("data.train_files"), r.localDatasets("data.val_files")) {
		return
	}
	if n := r.whole("data.train_max_samples"); n > 0 && len(r.datasets) > 1 {
		r.refuse("data.train_max_samples", "it counts the rows of several files together; give each of data.sources its own limit")
	} else if n > 0 {
		r.datasets[0].first, r.datasets[0].limitBy = n, "data.train_max_samples"
	}
	for _, d := range r.allDatasets() {
		if column := r.text("data.messages_key"); (column != "messages" || !d.rows.has(column)) && !r.namesColumns() {
			r.fail("data.messages_key", "%s needs its chats in the column messages; rename it, "+
				"or name other columns with --prompt-column and --answer-column", d.path)
		}
		if d.filled("enable_thinking") != "" {
			r.differs(d.key, "the column enable_thinking of %s is not read", d.path)
		}
		d.layout.rows = "messages"
		r.noteUnreadColumns(d, "tools")
		d.findImages("images", ".")
	}
	if key := "data.ignore_input_ids_mismatch"; r.flag(key) && r.rows().turns && r.modelThinks() {
		r.refuse(key, "verl renders each reply as if it were the last, whereas here the template may remove earlier think blocks")
	}
	if strings.TrimSuffix(hfcache.ModelType(r.model.Dir), "_moe") == "qwen3" && r.modelThinks() {
		r.differs("", "each reply's think block is trained, even an empty one, "+
			"whereas verl renders a reply alone, for which Qwen3's template prints none")
	}
	r.carryChats()
	r.renderWhole()
	r.set("data.loss", "completion", "every reply, as in verl")
	r.carryDatasets()
	r.carryPixels("", "")
	r.noteReplyTokens()
}

func (verlSFT) carrySteps(r *Recipe) {
	const batchKey, epochsKey, stepsKey, everyKey = "data.train_batch_size", "trainer.total_epochs", "trainer.total_training_steps", "trainer.test_freq"
	size, epochs, given := r.positive(batchKey), r.positive(epochsKey), r.whole(stepsKey)
	r.carryExamplesPerStep(size, batchKey)
	warmup, ratio, every := r.whole("optim.lr_warmup_steps"), r.number("optim.lr_warmup_steps_ratio"), r.text(everyKey)
	r.job.schedule = func(rows int) {
		perEpoch := rows / size
		if perEpoch == 0 {
			r.fail(batchKey, "the data has %s, too few for one batch of %d", text.Count(rows, "row"), size)
			return
		}
		planned := cmp.Or(max(given, 0), perEpoch*epochs)
		r.job.steps = min(planned, perEpoch*epochs)
		if planned > r.job.steps && r.job.value("train.schedule") == "cosine" {
			r.differs(stepsKey, "the rate decays fully over the epochs, whereas verl spreads the decay over %d steps and stops early", planned)
		}
		if r.options.Set["train.epochs"] == "" {
			r.carry("train.steps", r.job.steps, epochsKey, stepsKey)
		}
		r.job.warmupKey = "optim.lr_warmup_steps"
		if warmup <= 0 {
			r.job.warmupKey, warmup = "optim.lr_warmup_steps_ratio", int(ratio*float64(planned))
		}
		r.carryWarmupSteps(warmup)
		if every == "after_each_epoch" && r.hasHeldOut() {
			r.carry("train.eval_every", perEpoch, everyKey)
		} else if r.hasHeldOut() {
			r.carry("train.eval_every", max(r.whole(everyKey), 0), everyKey)
		}
		r.dropUnusedStops()
	}
}

// carryExamplesPerStep is for a trainer whose batch does not depend on its devices, and that drops an incomplete one.
func (r *Recipe) carryExamplesPerStep(size int, keys ...string) {
	r.job.batch = text.Count(size, "example") + "; the GPUs do not matter"
	r.carry("train.batch", size, keys...)
	r.set("train.max_examples_per_step", size, "one example per sequence, so that each step has the recipe's batch")
	r.differs("", "the rows have another order, and %s leaves out each epoch's incomplete batch, whereas here the next epoch fills it", r.trainer.Name)
}

// carryWarmupSteps takes the value of the job's warmupKey.
func (r *Recipe) carryWarmupSteps(steps int) {
	if r.options.Set["train.warmup_ratio"] == "" {
		r.carry("train.warmup", steps, r.job.warmupKey)
	}
	if steps > 0 {
		r.differs("", "the warm-up is one step ahead, because the first step's rate is not 0")
	}
}
