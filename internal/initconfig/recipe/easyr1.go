package recipe

import (
	"cmp"
	"context"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// easyR1 imports EasyR1's verl.trainer.main.
type easyR1 struct{}

const (
	easyActor = "worker.actor."
	easyLoRA  = "worker.actor.model.lora."
)

var easyR1Keys = rolloutKeys{
	iterations: easyActor + "ppo_epochs",
	rollout:    "data.rollout_batch_size", miniBatch: easyActor + "global_batch_size", group: "worker.rollout.n",
	epochs: "trainer.total_epochs", steps: "trainer.max_steps", evalEvery: "trainer.val_freq",
	warmupSteps: easyActor + "optim.lr_warmup_steps", warmupRatio: easyActor + "optim.lr_warmup_ratio",
	schedule: easyActor + "optim.lr_scheduler_type", minRatio: easyActor + "optim.min_lr_ratio", betas: easyActor + "optim.betas",
	estimator: "algorithm.adv_estimator", dualClip: easyActor + "clip_ratio_dual", tower: easyActor + "model.freeze_vision_tower",
	rank: easyLoRA + "rank", alpha: easyLoRA + "alpha", targets: easyLoRA + "target_modules", exclude: easyLoRA + "exclude_modules",
}

func (easyR1) readKeys(r *Recipe, args []string) error {
	var overrides []string
	for _, arg := range args {
		if file, ok := strings.CutPrefix(arg, "config="); !ok {
			overrides = append(overrides, arg)
		} else if err := r.putFile(file, ""); err != nil {
			return err
		}
	}
	return r.putOverrides(overrides, true)
}

func (easyR1) objective(*Recipe) trainerkeys.Scope { return trainerkeys.GRPO }

func (easyR1) modelName(r *Recipe) (base, adapter string) {
	return r.text(easyActor + "model.model_path"), ""
}

func (e easyR1) translate(ctx context.Context, r *Recipe) {
	r.carryLimit(lengthLimit{
		key: "data.max_prompt_length", tokens: r.positive("data.max_prompt_length"),
		drops: r.flag("data.filter_overlong_prompts"), cuts: "cuts their end",
	})
	e.carryData(ctx, r)
	r.carryRolloutParts(easyR1Keys)
	r.carryRollouts(easyR1Keys)
	switch {
	case r.flag("algorithm.disable_kl"):
		r.carry("train.grpo.beta", 0, "algorithm.disable_kl")
	case r.flag("algorithm.use_kl_loss"):
		r.carryKL("algorithm.kl_coef", "algorithm.kl_penalty")
	default:
		r.carry("train.grpo.beta", 0, "algorithm.use_kl_loss")
		if r.number("algorithm.kl_coef") > 0 {
			r.refuse("algorithm.use_kl_loss", "without it or disable_kl, EasyR1 subtracts a KL penalty from the rewards; "+
				"here the KL term can only be in the loss")
		}
	}
	if key := "algorithm.online_filtering"; r.flag(key) {
		r.carryFiltering(key, r.whole("trainer.max_try_make_batch"), r.whole("data.mini_rollout_batch_size"), r.positive(easyR1Keys.rollout))
	}
	if key := "data.override_chat_template"; r.isSet(key) && r.options.ChatTemplate == "" {
		r.carry("data.chat_template", r.text(key), key)
	}
	e.carryRewards(r)
}

// findDataset reads PATH[@SPLIT].
func (easyR1) findDataset(r *Recipe, key string) []*dataset {
	name, split, _ := strings.Cut(r.text(key), "@")
	switch {
	case name == "":
		return nil
	case hfcache.IsHubName(name) && !dataFileName.MatchString(name):
		return []*dataset{splitDataset(key, name, "", "", cmp.Or(split, "train"))}
	case split != "" && !dataFileName.MatchString(name):
		return []*dataset{splitDataset(key, name, "", "", split)}
	}
	return []*dataset{localDataset(key, name)}
}

var dataFileName = lazyregexp.New(`\.(jsonl?|csv|parquet|arrow|txt)$`)

func (e easyR1) carryData(ctx context.Context, r *Recipe) {
	const formatKey = "data.format_prompt"
	if !r.useDatasets(ctx, "data.train_files", e.findDataset(r, "data.train_files"), e.findDataset(r, "data.val_files")) {
		return
	}
	question, answer := r.text("data.prompt_key"), r.text("data.answer_key")
	l := layout{prompt: printed(cell(question)), completion: printed(cell(answer) + " | text")}
	if file := r.text(formatKey); strings.ContainsAny(file, " \n") && !hfcache.Exists(file) {
		r.fail(formatKey, "it must name a Jinja file, as in %s; write {{ content }} and the text into one", r.trainer)
	} else if file != "" {
		format := strings.TrimSpace(r.readNamedFile(formatKey, file))
		l.prompt = "{% set content = " + cell(question) + " %}" + format
		if strings.Contains(format, "%}\n") {
			r.differs(formatKey, "the line break after a Jinja tag is removed, as in chat templates")
		}
	}
	for _, d := range r.allDatasets() {
		for key, column := range map[string]string{"data.prompt_key": question, "data.answer_key": answer} {
			if !d.rows.has(column) && !r.namesColumns() {
				r.fail(key, "%s has no column %.40q; name the columns with --prompt-column and --answer-column", d.path, column)
			}
		}
		d.layout = l
		d.findImages(r.text("data.image_key"), r.text("data.image_dir"), ".")
		d.findVideos(r.text("data.video_key"), r.text("data.image_dir"), ".")
	}
	r.carryChats()
	r.carryDatasets()
	r.carryPixels("data.min_pixels", "data.max_pixels")
	easyR1{}.carryVideos(r)
}

func (easyR1) carryRewards(r *Recipe) {
	const key = "worker.reward.reward_function"
	r.carryRewardArguments(key + "_kwargs")
	if r.replacesRewards(key) {
		return
	}
	var set rewardSet
	if file, name, ok := strings.Cut(r.text(key), ":"); ok {
		set.addFunction(r, key, file, name)
	} else if file != "" {
		set.addFunction(r, key, file, "main")
	}
	set.carry(r, key)
}
