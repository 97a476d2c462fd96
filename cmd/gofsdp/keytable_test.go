package main

// keyTrial is another value of a key, and the settings that the key needs in order to matter.
type keyTrial struct {
	value  string
	with   string // assignments, separated by spaces; an objective that refuses them tries the key alone
	inPlan bool   // the key changes the operations or the buffers, and not the result
	// failure is a part of the error with which the value may stop a run. By default, it is the last word of the key.
	failure string
}

func (t keyTrial) orFails(message string) keyTrial {
	t.failure = message
	return t
}

func changes(value string, with ...string) keyTrial {
	t := keyTrial{value: value}
	for _, assignments := range with {
		t.with += " " + assignments
	}
	return t
}

func plans(value string, with ...string) keyTrial {
	t := changes(value, with...)
	t.inPlan = true
	return t
}

// The settings that several keys need. newKeyJob writes their files, and keyJob.expand replaces the words in capitals.
const (
	withLoRA        = "train.lora.rank=4"
	withImages      = "data.path=[images.jsonl]"
	withVideos      = "data.path=[videos.jsonl] data.sequence_length=256"
	withPlain       = "data.path=[plain.jsonl]"
	withText        = "data.path=[text.jsonl] data.sequence_length=32"
	withColumns     = "data.path=[columns.jsonl] data.allow=[all] data.template.prompt={{q}} ANSWERS"
	withTask        = "train.task.path=[task.jsonl]"
	withHeldOut     = "train.task.held_out=true train.task.limit=4"
	withScoredSaves = "run.checkpoint.every=1 run.checkpoint.num_to_keep=1 train.eval_every=1 train.epochs=2"
	withSample      = "train.sample.prompts=[the]"
	withRanks       = "scaling.num_workers=2 scaling.sharding.strategy=full_shard LARGE_BATCH"
	withGPUs        = "scaling.device=cuda scaling.hardware=g6.12xlarge train.precision=bf16"
	withUpdates     = "train.grpo.updates_per_rollout=3"
	withPython      = "train.grpo.rewards=[code.py:scaled]"
	withTools       = "train.grpo.rewards=[] train.grpo.environment_factory=code.py:Shop data.sequence_length=256"
	withEpisodes    = "train.grpo.rewards=[] train.grpo.episode=code.py:play data.sequence_length=256 train.grpo.max_prompt_length=200"
	withDecay       = "data.validation=[other.jsonl] train.eval_every=1 train.steps=6 train.warmup=6 train.lr=1e-3 train.optimizer.weight_decay=900"
	withFreshText   = "model=tiny data.tokenizer=train data.vocab_size=260"
)

// keyTrials has each key of the schema that is not in keysWithoutEffect for all objectives.
var keyTrials = map[string]keyTrial{
	"model": changes("other-base"),

	"data.path":                changes("[other.jsonl]"),
	"data.sources":             changes("[{path: rows.jsonl, limit: 12}]", "data.path=[] data.sources.0.path=rows.jsonl"),
	"data.validation":          changes("[other.jsonl]"),
	"data.format":              changes("csv"),
	"data.sheet":               changes("Other", "data.path=[book.xlsx] data.sheet=Sheet1"),
	"data.rows":                changes("alpaca", "data.path=[layouts.jsonl] data.allow=[all]"),
	"data.text_key":            changes("title", "data.path=[transcripts.jsonl] data.template.chat=true data.allow=[all]"),
	"data.chat_template":       changes("other.jinja"),
	"data.chat_rendering":      changes("whole", "data.path=[turns.jsonl]"),
	"data.system":              changes("the the"),
	"data.instruction":         changes("the the"),
	"data.loss":                changes("all"),
	"data.long_rows":           changes("error", "data.path=[long.jsonl] data.long_rows=drop"),
	"data.bad_rows":            changes("error", "data.path=[bad.jsonl] data.bad_rows=skip data.allow=[all]"),
	"data.empty_answers":       changes("train", "data.path=[empty.jsonl] data.empty_answers=skip data.allow=[all]"),
	"data.allow":               changes("[all]", "train.task.path=[overlap.jsonl]"),
	"data.include":             changes("[a*]", "data.path=[folder]"),
	"data.max_bytes":           changes("150"),
	"data.limit":               changes("12"),
	"data.min_kept":            changes("0.99", "data.path=[bad.jsonl] data.bad_rows=skip data.min_kept=0"),
	"data.holdout":             changes("0.5"),
	"data.holdout_by":          changes("prompt", "data.path=[repeats.jsonl] data.holdout_by=row data.allow=[all]"),
	"data.holdout_hash":        changes("full", "data.system=the"),
	"data.seed":                changes("7"),
	"data.sequence_length":     plans("128"),
	"data.max_sequence_length": changes("256", "data.path=[long.jsonl] data.long_rows=error data.max_sequence_length=0"),
	"data.tool_text":           changes("keep", "data.path=[calls.jsonl] data.sequence_length=256 data.allow=[all]"),
	"data.assistant_prefill":   changes("close", "data.path=[prefill.jsonl] data.assistant_prefill=continue"),
	"data.stop_tokens":         changes("[e]"),
	"data.whole_rows":          changes("true", withText, "data.whole_rows=false"),
	"data.share_prefixes":      changes("true", "data.share_prefixes=false data.system=the_the_the"),
	"data.replay":              changes("0.2", "data.sequence_length=256"),
	"data.replay_prompts":      changes("[replay.txt]", "data.sequence_length=256 data.replay=0.2"),
	"data.tokenizer":           changes("train", "model=tiny data.tokenizer=base/tokenizer.json", withPlain, "data.template.chat=false"),
	"data.vocab_size":          changes("262", withFreshText, withPlain),
	"data.cache_dir":           changes("run.yaml/cache").orFails("run.yaml"),

	"data.template.text":       changes("{{title}}", withText, "data.allow=[all]"),
	"data.template.prompt":     changes("{{z}}", withColumns),
	"data.template.completion": changes("{{b}}", withColumns),
	"data.template.chosen":     changes("{{z}}", withColumns),
	"data.template.rejected":   changes("{{z}}", withColumns).orFails("data.template"),
	"data.template.each":       changes("items", withColumns, "data.template.prompt={{q}}{{items}}"),
	"data.template.chat":       changes("false", withPlain, "data.template.chat=true"),

	"data.images.max_tokens":   changes("2", withImages),
	"data.images.min_tokens":   changes("16", withImages),
	"data.images.column":       changes("pictures", "data.path=[pictures.jsonl] data.images.column=photos data.allow=[all]"),
	"data.images.root":         changes("mirror", withImages),
	"data.images.link_target":  changes("mirror", withImages, "data.images.root=linked data.images.link_target=.").orFails("leads outside"),
	"data.images.strip_prefix": changes("mirror", "data.path=[prefixed.jsonl]"),
	"data.images.coordinates":  changes("pixels", "data.path=[points.jsonl] data.images.coordinates=thousandths", withHeldOut),
	"data.videos.fps":          changes("0.5", withVideos),
	"data.videos.frame_tokens": changes("2", withVideos),
	"data.videos.column":       changes("films", "data.path=[pictures.jsonl] data.videos.column=clips data.allow=[all] data.sequence_length=256"),

	"train.steps":                 changes("2"),
	"train.epochs":                changes("2"),
	"train.examples_per_step":     changes("2", "NO_BATCH train.examples_per_step=6"),
	"train.max_examples_per_step": changes("2"),
	"train.batch":                 changes("3"),
	"train.micro_batch":           plans("2", "train.micro_batch=1"),
	"train.precision":             changes("bf16"),
	"train.recompute":             plans("block"),
	"train.head_rows":             plans("16"),
	"train.recompute_blocks":      plans("1", "train.recompute=block"),
	"train.keep_attention_blocks": plans("1", "train.recompute=block"),
	"train.offload_activations":   plans("true", withGPUs, "train.recompute=block"),
	"train.lr":                    changes("1e-4"),
	"train.min_lr":                changes("1e-4", "train.schedule=cosine"),
	"train.schedule":              changes("constant", "train.schedule=linear"),
	"train.warmup":                changes("2"),
	"train.warmup_ratio":          changes("0.6"),
	"train.decay_steps":           changes("2", "train.schedule=wsd"),
	"train.clip":                  changes("1e-4"),
	"train.objective":             changes("OTHER_OBJECTIVE"),
	"train.inference":             changes("generate"),
	"train.loss_mean":             changes("examples"),
	"train.freeze":                changes("[mlp]"),
	"train.unfreeze":              changes("[lm_head]", withLoRA),
	"train.new_tokens":            changes("[<b>]"),
	"train.weights":               changes("fresh"),
	"train.seed":                  changes("7"),
	"train.eval_first":            changes("true"),
	"train.eval_every":            changes("1"),
	"train.eval_packs":            changes("1", "train.eval_every=1 data.validation=[other.jsonl]"),
	"train.export_best":           changes("true", withDecay),
	"train.patience":              changes("1", "train.eval_every=1 train.steps=6 train.lr=1e-20 NO_GUESSING"),
	"train.init_stop_tokens":      changes("true", "model=untrained"),
	"train.export":                changes("bf16"),
	"train.export_rounding":       changes("nearest", "train.export=bf16"),
	"train.baseline":              changes("show"),
	"train.drift":                 changes("true", "data.sequence_length=256"),

	"train.optimizer.beta1":                changes("0.5"),
	"train.optimizer.beta2":                changes("0.5"),
	"train.optimizer.eps":                  changes("1e-2"),
	"train.optimizer.weight_decay":         changes("0.5"),
	"train.optimizer.skip_bias_correction": changes("true"),
	"train.optimizer.stochastic_rounding":  changes("true", "train.precision=bf16"),

	"train.dpo.beta":        changes("0.7"),
	"train.dpo.sft_weight":  changes("0.5"),
	"train.dpo.loss_type":   changes("ipo"),
	"train.dpo.simpo_gamma": changes("2", "train.dpo.loss_type=simpo"),

	"train.grpo.rewards":                     changes("[pattern:2]"),
	"train.grpo.reward_weights":              changes("[1, 3]", "train.grpo.rewards=[answer,pattern:2]"),
	"train.grpo.reward_files":                changes("[missing.txt]", withPython),
	"train.grpo.reward_packages":             changes("[missing-1.0-py3-none-any.whl]", withPython),
	"train.grpo.reward_timeout":              changes("1ms", "train.grpo.rewards=[code.py:slow]"),
	"train.grpo.reward_arguments":            changes("{scale: -1}", withPython),
	"train.grpo.prompts_per_step":            changes("3"),
	"train.grpo.num_generations":             changes("6"),
	"train.grpo.max_completion_length":       changes("6"),
	"train.grpo.temperature":                 changes("1.5"),
	"train.grpo.scale_rewards":               changes("none"),
	"train.grpo.generation_batch":            plans("3"),
	"train.grpo.cache_tokens":                plans("256"),
	"train.grpo.enable_thinking":             changes("false"),
	"train.grpo.updates_per_rollout":         changes("3"),
	"train.grpo.num_iterations":              changes("2"),
	"train.grpo.kl_estimator":                changes("k3", "train.grpo.beta=0.5"),
	"train.grpo.epsilon":                     changes("1e-4", withUpdates),
	"train.grpo.epsilon_high":                changes("1e-4", withUpdates),
	"train.grpo.mask_truncated_completions":  changes("true", "train.grpo.temperature=3 train.grpo.rewards=[length:1]"),
	"train.grpo.beta":                        changes("0.5"),
	"train.grpo.loss_type":                   changes("grpo"),
	"train.grpo.importance_sampling_level":   changes("sequence", withUpdates),
	"train.grpo.top_p":                       changes("0.5"),
	"train.grpo.max_sampling_rounds":         changes("3", "train.grpo.num_generations=2"),
	"train.grpo.advantages":                  changes("code.py:shifted"),
	"train.grpo.tools":                       changes("[code.py:buy]", "data.sequence_length=256"),
	"train.grpo.environment_factory":         changes("code.py:Shop", "data.sequence_length=256"),
	"train.grpo.max_tool_calling_iterations": changes("1", withTools, "train.grpo.max_tool_calling_iterations=0"),
	"train.grpo.tool_timeout":                changes("1ms", withTools, "train.grpo.environment_factory=code.py:SlowShop"),
	"train.grpo.max_prompt_length":           plans("150", withTools, "train.grpo.max_prompt_length=200"),
	"train.grpo.max_failed_episodes":         changes("0.9", withTools, "train.grpo.environment_factory=code.py:Flaky"),
	"train.grpo.done_attribute":              changes("bought", withTools, "train.grpo.max_completion_length=56"),
	"train.grpo.episode":                     changes("code.py:play", "data.sequence_length=256 train.grpo.max_prompt_length=200"),
	"train.grpo.max_episode_calls":           changes("1", withEpisodes),
	"train.grpo.max_episode_images":          plans("2", withTools),
	"train.grpo.separate_reasoning":          changes("true", withEpisodes, "train.grpo.separate_reasoning=false"),

	"train.lora.rank":       changes("4"),
	"train.lora.alpha":      changes("32", withLoRA),
	"train.lora.dropout":    changes("0.5", withLoRA),
	"train.lora.targets":    changes("[q_proj]", withLoRA),
	"train.lora.base":       changes("nf4", withLoRA),
	"train.lora.base_model": changes("other-base", "model=adapter").orFails("differ from those that the adapter"),
	"train.lora.merge":      changes("false", withLoRA),
	"train.vision.train":    changes("true", withImages),
	"train.vision.lr":       changes("1e-5", withImages, "train.vision.train=true"),

	"train.task.path":           changes("[task.jsonl]"),
	"train.task.prompt":         changes("{{z}}", withColumns, withHeldOut),
	"train.task.answer":         changes("{{z}}", withColumns, withHeldOut),
	"train.task.limit":          changes("2", withTask),
	"train.task.batch":          plans("2", withTask),
	"train.task.before":         changes("false", withTask),
	"train.task.min_accuracy":   changes("1", withTask, "model=untrained").orFails("below the required minimum"),
	"train.task.answer_pattern": changes("(.)$", withTask),
	"train.task.max_new_tokens": changes("3", withTask, "model=untrained"),
	"train.task.think":          changes("true", withTask, "NO_THINKING"),
	"train.task.held_out":       changes("true", "train.task.held_out=false"), // which short answers would derive
	"train.task.answer_marker":  changes("last_number", withTask, "train.task.answer_marker=none"),
	"train.task.aliases":        changes("true", withTask),

	"train.sample.prompts":     changes("[the]"),
	"train.sample.tokens":      changes("1", withSample, "train.sample.temperature=5"),
	"train.sample.temperature": changes("5", withSample),
	"train.sample.top_p":       changes("0.05", withSample, "train.sample.temperature=5"),
	"train.sample.held_out":    changes("2"),

	"scaling.num_workers": plans("2", "LARGE_BATCH"),
	"scaling.nodes":       plans("2", withRanks),
	"scaling.device":      plans("cuda"),
	"scaling.speculation": changes("off", withTask),

	"scaling.sharding.mesh":     plans("2x1", withRanks),
	"scaling.sharding.strategy": plans("no_shard", withRanks),
	"scaling.sharding.block_placement": plans("spread", withGPUs, withRanks, "scaling.num_workers=8 scaling.nodes=2 scaling.sharding.strategy=pipeline",
		"scaling.sharding.block_placement=cyclic model=qwen3.5-27b", withLoRA),
	"scaling.sharding.reshard_after_forward":   plans("false", withRanks),
	"scaling.sharding.prefetch":                plans("0", withRanks),
	"scaling.sharding.offload":                 plans("optimizer", withGPUs),
	"scaling.sharding.reduce_each_micro_batch": plans("false", withRanks, "train.micro_batch=1"),
	"scaling.sharding.keep_gathered":           plans("true", withRanks, "train.micro_batch=1"),
	"scaling.sharding.reduce_dtype":            plans("bf16", withRanks),
	"scaling.sharding.overlap":                 plans("basic", withRanks, "scaling.sharding.strategy=shard_optimizer scaling.sharding.overlap=full", withGPUs),
	"scaling.sharding.generation_gather":       plans("per_token", withRanks, withTask, "scaling.sharding.generation_gather=once"),
	"scaling.sharding.compress.weights":        plans("int8", withRanks, "scaling.sharding.strategy=shard_optimizer"),
	"scaling.sharding.compress.gradients":      plans("int8", withRanks),

	"run.trace":                                 changes("1-2"),
	"run.checkpoint.every":                      changes("1"),
	"run.checkpoint.num_to_keep":                changes("0", "run.checkpoint.every=1"),
	"run.checkpoint.checkpoint_score_attribute": changes("eval_loss", withScoredSaves, "BEST_IS_EARLY"),
	"run.checkpoint.checkpoint_score_order": changes("max", withScoredSaves, "BEST_IS_EARLY run.checkpoint.checkpoint_score_order=min",
		"run.checkpoint.checkpoint_score_attribute=eval_loss"),
	"run.checkpoint.resume_from": changes("missing"),
}

// keysWithoutEffect gives the reasons why TestEveryKeyHasAnEffect does not try keys. A key is followed by
// @OBJECTIVE if that holds for only one.
var keysWithoutEffect = map[string]string{
	"it needs video files, and so PyAV; the tests of package videofile cover it": `data.videos.max_frames data.videos.decode_gigapixels
		data.videos.files`,
	"by design it changes only the speed, or only on GPUs": `scaling.graphs scaling.self_test scaling.transport scaling.threads
		scaling.bind_cores scaling.isa scaling.nccl.require scaling.hardware`,
	"it acts after a failure, or between hosts; the recovery and launcher tests cover it": `scaling.min_nodes run.failure.max_failures
		run.checkpoint.allow_changes run.processes.deadline run.processes.heartbeat_timeout run.processes.collective_timeout
		run.processes.kill_grace run.processes.start_within run.processes.stall_timeout run.processes.listen run.processes.advertise
		run.processes.interface`,
	"it needs a chat template that opens a think block; the tests of package reward cover it": "train.grpo.restore_think_tag",

	"the objective always does what the key's other value asks for": `data.holdout_by@dpo data.holdout_by@grpo data.share_prefixes@grpo
		train.eval_first@grpo`,
	"show is the default, but GRPO has no held-out loss to compare; beat is refused": "train.baseline@grpo",
	"a pair with an empty side is always left out":                                   "data.empty_answers@dpo",
	"only a Ray job installs them":                                                   "train.grpo.reward_packages@grpo",
	"it says where the results go, or labels them":                                   "run.name run.storage_path run.note run.mlflow run.s3_encryption run.metrics.listen",
	"it acts only in a job of deploy run":                                            "run.checkpoint.final",
}
