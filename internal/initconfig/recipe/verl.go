package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
)

// verl imports verl.trainer.main_ppo.
type verl struct{}

const (
	verlActor = "actor_rollout_ref.actor."
	verlModel = "actor_rollout_ref.model."
)

var verlKeys = rolloutKeys{
	rollout: "data.train_batch_size", miniBatch: verlActor + "ppo_mini_batch_size", group: "actor_rollout_ref.rollout.n",
	epochs: "trainer.total_epochs", steps: "trainer.total_training_steps", evalEvery: "trainer.test_freq", epochsBoundSteps: true,
	warmupSteps: verlActor + "optim.lr_warmup_steps", warmupRatio: verlActor + "optim.lr_warmup_steps_ratio",
	schedule: verlActor + "optim.lr_scheduler_type", minRatio: verlActor + "optim.min_lr_ratio", betas: verlActor + "optim.betas",
	iterations: verlActor + "ppo_epochs",
	estimator:  "algorithm.adv_estimator", dualClip: verlActor + "clip_ratio_c", tower: verlActor + "freeze_vision_tower",
	rank: verlModel + "lora_rank", alpha: verlModel + "lora_alpha", targets: verlModel + "target_modules", exclude: verlModel + "exclude_modules",
}

func (verl) readKeys(r *Recipe, args []string) error {
	var overrides []string
	for len(args) > 0 {
		flag, name, hasValue := strings.Cut(args[0], "=")
		if !slices.Contains([]string{"--config-name", "-cn", "--config-path", "-cp", "--config-dir", "-cd"}, flag) {
			overrides, args = append(overrides, args[0]), args[1:]
			continue
		}
		if args = args[1:]; !hasValue && len(args) > 0 {
			name, args = args[0], args[1:]
		}
		name = strings.Trim(name, `'"`)
		isOwnFolder := name == "config" && flag != "--config-name" && flag != "-cn"
		if !isOwnFolder && strings.TrimSuffix(path.Base(name), ".yaml") != "ppo_trainer" {
			return errors.New(flag + ": Hydra's other configs are not read, only verl's own ppo_trainer; write their values as KEY=VALUE after the command")
		}
	}
	return r.putOverrides(overrides, true)
}

func (verl) objective(*Recipe) trainerkeys.Scope { return trainerkeys.GRPO }

func (verl) modelName(r *Recipe) (base, adapter string) {
	if r.has(verlModel + "path") {
		base = r.text(verlModel + "path")
	}
	return base, r.text(verlModel + "lora_adapter_path")
}

func (v verl) translate(ctx context.Context, r *Recipe) {
	limit := lengthLimit{key: "data.max_prompt_length", tokens: r.positive("data.max_prompt_length"), drops: r.flag("data.filter_overlong_prompts")}
	limit.cuts = "cuts them"
	if r.text("data.truncation") == "error" {
		limit.cuts = "stops with an error"
	}
	r.carryLimit(limit)
	for _, length := range []string{"prompt_length", "response_length"} {
		if key, dataKey := "actor_rollout_ref.rollout."+length, "data.max_"+length; r.isSet(key) && r.whole(key) != r.whole(dataKey) {
			r.refuse(key, "it differs from %s, which sets the length", dataKey)
		}
	}
	v.carryData(ctx, r)
	keys := verlKeys
	if r.isSet(verlActor + "optim.warmup_style") {
		keys.schedule = verlActor + "optim.warmup_style"
	}
	r.carryRolloutParts(keys)
	if r.rows().usesEncoder() && r.flag(keys.tower) {
		r.differs(keys.tower, "the vision encoder is frozen, although %s's FSDP engine ignores this key", r.trainer)
	}
	r.carryRollouts(keys)
	clipKey := verlActor + "optim.clip_grad"
	if !r.has(clipKey) && r.has(verlActor+"grad_clip") {
		clipKey = verlActor + "grad_clip"
		if r.number(clipKey) != 1 {
			r.differs(clipKey, "it is applied as in earlier releases; %s reads optim.clip_grad instead", r.trainer)
		}
	}
	r.carry("train.clip", r.number(clipKey), clipKey)
	if r.flag(verlActor + "use_kl_loss") {
		r.carryKL(verlActor+"kl_loss_coef", verlActor+"kl_loss_type")
		if key := verlModel + "lora_adapter_path"; r.isSet(key) {
			r.differs(key, "the reference model includes the adapter, whereas verl's is the base")
		}
	} else {
		r.carry("train.grpo.beta", 0, verlActor+"use_kl_loss")
	}
	if key := "algorithm.filter_groups.enable"; r.flag(key) {
		r.carryFiltering(key, r.whole("algorithm.filter_groups.max_num_gen_batches"), r.whole("data.gen_batch_size"), r.positive(keys.rollout))
	}
	if key := "data.apply_chat_template_kwargs.enable_thinking"; r.isSet(key) {
		r.carry(thinkingKey, r.flag(key), key)
	}
	if r.isSet("data.seed") {
		r.carry("data.seed", r.whole("data.seed"), "data.seed")
	}
	if key := verlModel + "custom_chat_template"; r.isSet(key) && r.options.ChatTemplate == "" {
		r.carry("data.chat_template", r.writeFile("template.jinja", r.text(key)), key)
	}
	v.carryRewards(r)
	if r.options.NamesTools {
		v.carryTurns(r)
	}
}

// carryTurns follows verl's ToolAgentLoop, whose tools the user has named for gofsdp.
func (verl) carryTurns(r *Recipe) {
	const rollout = "actor_rollout_ref.rollout."
	const turns = rollout + "multi_turn."
	for _, key := range []string{
		turns + "enable", turns + "tool_config_path", turns + "function_tool_path", "data.tool_config_path", "data.function_tool_path",
		rollout + "agent.default_agent_loop", rollout + "agent.agent_loop_config_path",
	} {
		if r.has(key) && !r.entry(key).IsHarmless(r.values[key].String()) {
			r.replace(key, "verl's tools and loop are not run; those that you named take their place")
		}
	}
	var limits []int
	if n := r.whole(turns + "max_assistant_turns"); n > 0 {
		limits = append(limits, n-1) // the last turn's calls are not run
	}
	if n := r.whole(turns + "max_user_turns"); n > 0 {
		limits = append(limits, n)
	}
	if limits != nil {
		r.carry("train.grpo.max_tool_calling_iterations", slices.Min(limits), turns+"max_assistant_turns", turns+"max_user_turns")
	}
	r.differs(turns+"max_tool_response_length", "a tool's result is not cut; shorten it in the tool")
	r.differs(turns+"max_parallel_calls", "all calls of a turn are run")
}

// localDatasets returns those of the paths that a key lists.
func (r *Recipe) localDatasets(key string) (sets []*dataset) {
	for _, path := range r.list(key) {
		sets = append(sets, localDataset(key, path))
	}
	return sets
}

func (verl) carryData(ctx context.Context, r *Recipe) {
	if !r.useDatasets(ctx, "data.train_files", r.localDatasets("data.train_files"), r.localDatasets("data.val_files")) {
		return
	}
	if n := r.whole("data.train_max_samples"); n > 0 && len(r.datasets) > 1 {
		r.refuse("data.train_max_samples", "it samples from several files together; give each of data.sources its own limit")
	} else if n > 0 {
		d := r.datasets[0]
		d.sample, d.limitBy = n, "data.train_max_samples"
		if !d.rows.partial {
			d.sample = min(n, d.rows.count)
		}
	}
	for _, d := range r.allDatasets() {
		if column := r.text("data.prompt_key"); !d.rows.has(column) && !r.namesColumns() {
			r.fail("data.prompt_key", "%s has no column %.40q; name the prompt's with --prompt-column", d.path, column)
		} else if column != "prompt" {
			d.layout.prompt = printed(cell(column) + " | chat")
		}
		r.noteUnreadColumns(d)
		d.findImages(r.text("data.image_key"), ".")
		d.findVideos(r.text("data.video_key"), ".")
	}
	r.carryChats()
	if r.rows().prefill {
		r.set("data.assistant_prefill", "close", "a prompt's last message is closed, as in verl")
	}
	r.carryDatasets()
	r.carryPixels("", "")
	verl{}.carryVideos(r)
	if len(r.heldOut) > 1 {
		r.differs("data.val_files", "all validation files share one score")
	}
}

func (v verl) carryRewards(r *Recipe) {
	const function, managerKey = "reward.custom_reward_function.", "reward.reward_manager.name"
	manager := r.text(managerKey)
	if !slices.Contains([]string{"naive", "dapo", "batch", "prime"}, manager) && !r.options.NamesRewards {
		r.refuse(managerKey, "%.40q is not one of verl's managers naive, dapo, batch and prime; name its function with --reward", manager)
	} else if manager == "batch" {
		r.differs(managerKey, "the reward gets one rank's groups, not the whole rollout")
	}
	r.carryRewardArguments(function + "reward_kwargs")
	if !r.replacesRewards(function + "path") {
		var set rewardSet
		if file := r.text(function + "path"); file != "" {
			set.addFunction(r, function+"path", strings.TrimPrefix(file, "file://"), cmp.Or(r.text(function+"name"), "compute_score"))
		} else {
			set.define(r, "compute_score", "from verl.utils.reward_score import default_compute_score",
				"def compute_score(data_source, solution_str, ground_truth, extra_info=None):\n"+
					"    return default_compute_score(data_source, solution_str, ground_truth, extra_info)")
		}
		set.carry(r, function+"path")
	}
	if manager == "dapo" {
		v.carryLengthPenalty(r)
	}
}

// carryLengthPenalty adds DAPO's overlong penalty to the rewards, whether they come from the recipe or from --reward.
func (verl) carryLengthPenalty(r *Recipe) {
	const buffer, limitKey = "reward.reward_kwargs.overlong_buffer_cfg.", "reward.reward_kwargs.max_resp_len"
	if !r.flag(buffer + "enable") {
		return
	}
	length := r.positive("data.max_response_length")
	if n := r.whole(limitKey); n > 0 && n != length {
		r.refuse(limitKey, "the length penalty always ends at data.max_response_length")
	}
	penalty, factor := fmt.Sprint("length:", max(length-r.positive(buffer+"len"), 0)), r.number(buffer+"penalty_factor")
	if _, isReplaced := r.options.Set[rewardsKey]; isReplaced {
		r.differs(buffer+"enable", "%s replaces the penalty too, which is the reward %s with the weight %g", rewardsKey, penalty, factor)
		return
	}
	others := strings.Repeat("1, ", len(r.options.Rewards)+len(r.job.Rewards))
	r.job.Rewards = append(r.job.Rewards, penalty)
	r.carry(weightsKey, fmt.Sprintf("[%s%g]", others, factor), buffer+"penalty_factor")
}
