package config

import (
	"slices"
	"strconv"
	"strings"
)

const (
	batchFormula = "per-device batch × accumulation steps × data-parallel GPUs"
	useExamples  = "set train.examples_per_step and train.max_examples_per_step to the examples of a step, " + batchFormula +
		"; with DPO, set train.batch in place of the first, and if the recipe packs, only train.batch"
	rolloutUnit = ", multiplied by train.grpo.updates_per_rollout, because verl's steps count rollouts"
)

// equivalents gives the advice for settings of TRL, transformers, PEFT and similar tools. A name
// with a dot is a key of ours that is an integer here and may be a fraction there.
var equivalents = []struct{ names, advice string }{
	{"train.epochs", "for a part of an epoch, set train.steps"},
	{"train.warmup", "for a share of the run, set train.warmup_ratio"},
	{"train.eval_every", "it counts steps, not a share of the run"},

	{"model_name_or_path model_path", "use the top-level key model"},
	{"adapter_name_or_path adapters lora_adapter_path", "name the adapter in the top-level key model; the reference of DPO and of the KL term then includes it"},
	{"create_new_adapter", "name the merged model in the top-level key model, and set train.lora.rank; a named adapter is continued"},
	{"model_name", "use the top-level key model; ms-swift's model_name only fills in its self-cognition rows, so write that name into your data"},
	{"base_model", "use the top-level key model; train.lora.base_model only replaces the base of an adapter"},
	{"dataset dataset_name datasets train_file train_files data_files", "use data.path, with files or hf://datasets/OWNER/NAME"},
	{"max_samples num_samples max_train_samples", "use data.sources, where each entry's limit draws that many rows at random"},
	{"dataset_mixer interleave_probs weight", "use data.sources, whose entries take a limit in rows or a repeat in copies, instead of a share"},
	{"eval_dataset val_dataset validation_file val_files test_datasets", "use data.validation"},
	{"val_size val_set_size test_size split_dataset_ratio validation_split_percentage", "use data.holdout, which is a fraction; divide a number of rows by all rows"},
	{"dataset_text_field", "use data.text_key"},
	{"max_length max_seq_length cutoff_len sequence_len block_size", "use data.sequence_length; with DPO it holds the prompt and both answers, and with GRPO the prompt and the completion"},
	{"max_source_length max_target_length", "there is only data.sequence_length, which holds the prompt and the answer, or with DPO both answers"},
	{"packing sample_packing use_remove_padding padding_free", "rows are always packed into sequences of data.sequence_length; data.whole_rows keeps rows of plain text from being cut"},
	{"assistant_only_loss completion_only_loss train_on_responses_only", "set data.loss to completion for true, which is the default, or to all for false"},
	{"train_on_inputs train_on_prompt", "set data.loss to all for true, or to completion for false, which is the default"},
	{"mask_history", `all replies of a chat are trained; to train only the last, give the earlier ones "weight": 0`},
	{"truncation_strategy truncation filter_overlong_prompts", "set data.long_rows to drop to leave long rows out; GRPO never cuts a prompt, so raise data.sequence_length to keep them"},
	{"prompt_key answer_key", "name the columns with gofsdp init --prompt-column and --answer-column"},
	{"format_prompt", "put the file's text in data.template.prompt, with the prompt's column in place of content"},
	{"columns", "name the columns with gofsdp init --prompt-column and --answer-column; rewards get the file's own column names"},
	{"system_prompt system_message default_system", "use data.system"},
	{"chat_template_path", "use data.chat_template"},
	{"template template_name", "the model's own chat template is used, so remove a template's name, and put its default system prompt in data.system; data.chat_template takes a Jinja file, and data.template maps columns"},
	{"image_max_pixels max_pixels", "set data.images.max_tokens to the pixels / 1024, since a token is usually 32x32 pixels; for Qwen2.5-VL and Qwen2-VL, divide by 784"},
	{"image_min_pixels min_pixels", "to enlarge small images, set min_pixels in the preprocessor_config.json of a local copy of the model"},
	{"image_size", "set data.images.max_tokens to width × height / 1024, since a token is usually 32x32 pixels; for Qwen2.5-VL and Qwen2-VL, divide by 784"},
	{"freeze_vit freeze_vision_tower", "the vision encoder is frozen by default; to train it, set train.vision.train to true"},
	{"finetune_vision_layers tune_mm_vision", "use train.vision.train"},
	{"freeze_aligner freeze_multi_modal_projector tune_mm_mlp", "the merger is frozen by default; to train it, set train.unfreeze to [visual.merger], and for Qwen3-VL's other mergers add visual.deepstack_merger_list"},
	{"freeze_llm freeze_language_model tune_mm_llm finetune_language_layers", "to freeze the language model, set train.freeze to [decoder], and train.vision.train to true"},
	{"freeze_trainable_layers freeze_trainable_modules unfrozen_parameters", "set train.freeze to [decoder], and list what trains in train.unfreeze, such as [layers.26-27]"},
	{"freeze_parameters freeze_parameters_ratio", "use train.freeze, such as [embed_tokens, layers.0-13]"},
	{"layers_to_transform peft_layers_to_transform", "list the other blocks in train.freeze, such as [layers.0-13]"},
	{"modules_to_save lora_modules_to_save additional_target freeze_extra_modules trainable_parameters", "use train.unfreeze, such as [embed_tokens, lm_head]"},
	{"add_tokens new_special_tokens additional_special_tokens resize_vocab", "use train.new_tokens, which adds tokens that are not special, and grows the vocabulary if necessary"},
	{"vit_lr vision_lr vision_tower_lr aligner_lr mm_projector_lr", "use train.vision.lr, which is the rate of both the vision encoder and its merger"},
	{"media_dir image_dir image_folder", "use data.images.root"},

	{"learning_rate", "use train.lr"},
	{"num_train_epochs num_epochs total_epochs", "use train.epochs, or train.steps for a part of an epoch"},
	{"max_steps", "use train.steps, with 0 in place of -1"},
	{"warmup_steps", "use train.warmup, or train.warmup_ratio for a value below 1"},
	{"warmup_ratio lr_warmup_steps_ratio lr_warmup_ratio", "use train.warmup_ratio"},
	{"lr_scheduler_type lr_scheduler", "use train.schedule"},
	{"batch_size global_batch_size per_device_train_batch_size micro_batch_size gradient_accumulation_steps", useExamples},
	{"gradient_checkpointing enable_gradient_checkpointing use_gradient_checkpointing activation_checkpointing", "set train.recompute to block, or leave it to scaling.sharding.strategy: auto"},
	{"max_grad_norm grad_clip clip_grad", "use train.clip"},
	{"router_aux_loss_coef moe_aux_loss_coef output_router_logits", "there is no load-balancing loss; the report shows the busiest expert's load"},
	{"optim", "the optimizer is always AdamW, with its state in f32; see train.optimizer"},
	{"random_state", "use train.seed and data.seed"},
	{"adam_beta1", "use train.optimizer.beta1"},
	{"adam_beta2", "use train.optimizer.beta2"},
	{"adam_epsilon", "use train.optimizer.eps"},
	{"bf16 fp16 torch_dtype", "set train.precision to bf16 or auto; there is no fp16"},
	{"eval_steps eval_strategy evaluation_strategy", "use train.eval_every, which counts steps, not epochs or a share of the run"},
	{"max_eval_samples", "use train.eval_packs, which counts packed sequences, or with GRPO prompts"},
	{"eval_on_start val_before_train", "use train.eval_first; GRPO, SimPO and ORPO always evaluate before step 1"},
	{"pref_beta dpo_beta", "use train.dpo.beta"},
	{"pref_loss", "use train.dpo.loss_type"},
	{"rlhf_type", "use train.objective; simpo and orpo are values of train.dpo.loss_type"},
	{"orpo_alpha orpo_beta", "set train.dpo.loss_type to orpo, and train.dpo.beta to this weight"},
	{"pref_ftx cpo_alpha rpo_alpha", "use train.dpo.sft_weight"},

	{"reward_funcs reward_functions reward_function custom_reward_function", "use train.grpo.rewards"},
	{"external_plugins", "name a plugin's rewards in train.grpo.rewards; a dataset plugin is not run, so save its rows in a file"},
	{"reward_kwargs reward_function_kwargs", "bind them with functools.partial in the reward's file, and name the result in train.grpo.rewards"},
	{"rollout_batch_size", "set train.grpo.updates_per_rollout to this size / the actor's global_batch_size"},
	{"max_prompt_length", "pairs have no separate limit for the prompt; with GRPO, a prompt may have data.sequence_length less train.grpo.max_completion_length tokens; see data.long_rows and, with tools, train.grpo.max_prompt_length"},
	{"generation_batch_size", "set train.grpo.updates_per_rollout to this size / the completions of an optimizer step"},
	{"ppo_mini_batch_size", "use train.grpo.prompts_per_step; both count prompts"},
	{"train_batch_size", "with GRPO, set train.grpo.updates_per_rollout to this size / ppo_mini_batch_size; otherwise set train.examples_per_step and train.max_examples_per_step to it"},
	{"ppo_micro_batch_size_per_gpu log_prob_micro_batch_size_per_gpu ppo_max_token_len_per_gpu use_dynamic_bsz ppo_micro_batch_size log_prob_micro_batch_size", "remove the key; scaling.sharding.strategy: auto chooses micro-batches that fit"},
	{"n rollout", "verl's rollout.n is train.grpo.num_generations"},
	{"max_response_length", "use train.grpo.max_completion_length"},
	{"total_training_steps", "use train.steps" + rolloutUnit},
	{"lr_warmup_steps", "use train.warmup" + rolloutUnit},
	{"test_freq val_freq", "use train.eval_every" + rolloutUnit},
	{"save_freq", "use run.checkpoint.every" + rolloutUnit},
	{"adv_estimator advantage_estimator", "set train.objective to grpo; for another estimator, such as rloo, name a function in train.grpo.advantages; there is no critic"},
	{"norm_adv_by_std_in_grpo", "set train.grpo.scale_rewards to group for true, which is the default, or to none for false"},
	{"loss_agg_mode loss_avg_mode", "set train.grpo.loss_type to dapo for token-mean or token, grpo for seq-mean-token-mean or seq, and dr_grpo for seq-mean-token-sum-norm; " +
		"before verl 0.8, token-mean covers only a micro-batch, so with one completion in each it is grpo"},
	{"loss_mode policy_loss", "for gspo, set train.grpo.importance_sampling_level to sequence and train.grpo.loss_type to grpo; vanilla is the default, and there is no other"},
	{
		"filter_groups max_num_gen_batches dynamic_sample max_resample_times online_filtering max_try_make_batch filter_key filter_low filter_high",
		"set train.grpo.max_sampling_rounds to the most rounds of generation; it replaces the groups whose total rewards tie, and reads no other metric",
	},
	{"gen_batch_size mini_rollout_batch_size", "remove the key; each of train.grpo.max_sampling_rounds samples only the missing groups"},
	{"overlong_buffer overlong_buffer_cfg", "add length:N to train.grpo.rewards, where N is max_response_length - len, and put penalty_factor in train.grpo.reward_weights"},
	{"reward_manager", "a function's signature says how it is called, so remove the key; for DAPO's overlong penalty, add length:N to train.grpo.rewards"},
	{"overlong_filter", "use train.grpo.mask_truncated_completions"},
	{"clip_ratio_c clip_ratio_dual", "there is no dual clipping; remove the key"},
	{"max_assistant_turns max_turns", "set train.grpo.max_tool_calling_iterations to one less, since the last turn's calls are not run"},
	{"entropy_coeff", "there is no entropy bonus; remove the key"},
	{"kl_coef use_kl_in_reward", "rewards get no KL penalty; train.grpo.beta is the KL term in the loss, verl's kl_loss_coef and, with use_kl_loss, EasyR1's kl_coef"},
	{"kl_loss_coef use_kl_loss disable_kl", useBeta},
	{"ref_model sync_ref_model ref_model_mixup_alpha ref_model_sync_steps", "the reference of DPO and of GRPO's KL term is always the initial model; remove the key"},
	{"use_bias_correction_kl kl_loss_type", "the KL term is always low_var_kl (k3) times the probability ratio; remove the key"},
	{"critic_warmup", "there is no critic; remove the key"},
	{"reward_model reward_model_name_or_path reward_model_path reward_processing_classes", "reward models are not supported; use built-in rewards or Python functions in train.grpo.rewards"},
	{"environment_factory rollout_func multi_turn", useTools},
	{"max_tool_calling_iterations max_user_turns", "use train.grpo.max_tool_calling_iterations"},
	{"use_vllm vllm fast_inference use_transformers_paged use_transformers_continuous_batching tensor_model_parallel_size gpu_memory_utilization", noVLLM},
	{"epsilon_low clip_ratio clip_ratio_low cliprange", "use train.grpo.epsilon"},
	{"clip_ratio_high", "use train.grpo.epsilon_high"},
	{"off_policy_mask_threshold", onlyClipping},
	{"steps_per_generation", "use train.grpo.updates_per_rollout, which counts optimizer steps: divide by gradient_accumulation_steps"},
	{"num_iterations ppo_epochs", "each completion is trained in one update; remove the key, and see train.grpo.updates_per_rollout"},
	{"num_generations_eval val_kwargs val_override_config", "a held-out prompt always gets one greedy reply; remove the key"},
	{"log_completions num_completions_to_print", "some groups of each rollout are always saved in completions.jsonl; train.sample.held_out shows replies before and after training"},

	{"r lora_r lora_rank", "use train.lora.rank"},
	{"use_peft finetuning_type tuner_type train_type", "set train.lora.rank for LoRA, or leave it at 0 to train all weights"},
	{"lora_alpha", "use train.lora.alpha"},
	{"use_rslora", "for true, multiply train.lora.alpha by the square root of the rank"},
	{"target_modules target_parameters lora_target_modules lora_target", "use train.lora.targets, or leave it out for all linear layers"},
	{"load_in_4bit", "set train.lora.base to nf4"},
	{"load_in_8bit quantization_bit quant_bits", "set train.lora.base to nf4 for 4 bits, or to int8 for 8"},
	{"lora_dropout", "use train.lora.dropout, which is for supervised training"},

	{"output_dir default_local_dir", "use run.storage_path and run.name"},
	{"run_name experiment_name", "use run.name"},
	{"save_steps save_strategy", "use run.checkpoint.every, which is a number of steps or a duration, not epochs or a share of the run"},
	{"save_total_limit", "use run.checkpoint.num_to_keep"},
	{"resume_from_checkpoint", "use run.checkpoint.resume_from"},
	{"report_to wandb_project", "TensorBoard files are always written; for MLflow, use run.mlflow, and for Weights & Biases, see docs/migrating.md"},
	{"fsdp deepspeed", "use scaling.sharding.strategy"},
	{"param_offload grad_offload optimizer_offload", "use scaling.sharding.offload"},
	{"n_gpus_per_node nnodes nproc_per_node", "use --nodes, and --ranks for the GPUs of all nodes"},
	{"tf32 attn_implementation remove_unused_columns val_batch_size ulysses_sequence_parallel_size", "gofsdp needs no such setting; remove the key"},
	{"logging_steps", "every step is recorded; remove the key"},
	{"model_revision", "add the revision to the top-level key model, as in OWNER/NAME@REVISION"},
	{"push_to_hub hub_model_id", "a run uploads nothing to the Hub; upload its export afterwards"},
}

// foreignSections are the equivalents whose advice also covers the keys below them, such as filter_groups.enable.
var foreignSections = strings.Fields("filter_groups policy_loss multi_turn custom_reward_function reward_kwargs overlong_buffer overlong_buffer_cfg")

// evaluationSections repeat the names of training's keys, whose advice would change the training.
var evaluationSections = strings.Fields("val_kwargs val_override_config")

// sectionEquivalent is equivalentOf for the innermost part of key that is one of sections.
func sectionEquivalent(key string, sections []string) string {
	for _, part := range slices.Backward(strings.Split(key, ".")) {
		if slices.Contains(sections, part) {
			return equivalentOf(part)
		}
	}
	return ""
}

func adviceFor(name string) string {
	for _, e := range equivalents {
		if slices.Contains(strings.Fields(e.names), name) {
			return e.advice
		}
	}
	return ""
}

// equivalentOf returns the error text for an unknown key that another tool has, or "".
func equivalentOf(name string) string {
	if advice := adviceFor(name); advice != "" && !strings.Contains(name, ".") {
		return "unknown key; " + advice
	}
	return ""
}

// fractionAdvice returns what to append to the error about a key's value if that is a fraction.
func fractionAdvice(key, value string) string {
	x, err := strconv.ParseFloat(value, 64)
	if advice := adviceFor(key); advice != "" && err == nil && x != float64(int64(x)) {
		return "; " + advice
	}
	return ""
}
