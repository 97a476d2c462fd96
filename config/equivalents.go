package config

import (
	"slices"
	"strconv"
	"strings"
)

// equivalents gives the advice for settings of TRL, transformers, PEFT and similar tools. A name
// with a dot is a key of ours that is an integer here and may be a fraction there.
var equivalents = []struct{ names, advice string }{
	{"train.epochs", "for a part of an epoch, set train.steps"},
	{"train.warmup", "it counts steps, not a share of the run"},
	{"train.eval_every", "it counts steps, not a share of the run"},

	{"model_name model_name_or_path", "use the top-level key model"},
	{"base_model", "use the top-level key model; train.lora.base_model only replaces the base of an adapter"},
	{"dataset dataset_name datasets train_file data_files", "use data.path"},
	{"dataset_mixer interleave_probs weight max_samples num_samples", "use data.sources, whose entries take a limit or a repeat"},
	{"eval_dataset validation_file", "use data.validation"},
	{"val_size val_set_size test_size", "use data.holdout"},
	{"dataset_text_field", "use data.text_key"},
	{"max_length max_seq_length cutoff_len sequence_len block_size", "use data.sequence_length"},
	{"packing sample_packing", "rows are always packed into sequences of data.sequence_length; data.whole_rows keeps rows of plain text from being cut"},
	{"assistant_only_loss completion_only_loss train_on_inputs train_on_prompt", "use data.loss, which by default covers only the answers"},
	{"system_prompt system_message default_system", "use data.system"},
	{"chat_template_path", "use data.chat_template"},
	{"image_max_pixels max_pixels image_size", "use data.images.max_tokens; a token is usually 32x32 pixels"},
	{"media_dir image_dir image_folder", "use data.images.root"},

	{"learning_rate", "use train.lr"},
	{"num_train_epochs num_epochs", "use train.epochs, or train.steps for a part of an epoch"},
	{"max_steps", "use train.steps"},
	{"warmup_steps", "use train.warmup"},
	{"warmup_ratio", "use train.warmup, which counts steps"},
	{"lr_scheduler_type lr_scheduler", "use train.schedule"},
	{"batch_size global_batch_size", "use train.batch, the sequences per step over all ranks"},
	{"per_device_train_batch_size micro_batch_size", "use train.micro_batch; train.batch is the sequences per step over all ranks"},
	{"gradient_accumulation_steps", "use train.batch, the sequences per step over all ranks; accumulation follows from train.micro_batch"},
	{"gradient_checkpointing", "use train.recompute"},
	{"max_grad_norm", "use train.clip"},
	{"router_aux_loss_coef moe_aux_loss_coef output_router_logits", "there is no load-balancing loss; the report shows the busiest expert's load"},
	{"optim", "the optimizer is always AdamW; see train.optimizer"},
	{"adam_beta1", "use train.optimizer.beta1"},
	{"adam_beta2", "use train.optimizer.beta2"},
	{"adam_epsilon", "use train.optimizer.eps"},
	{"bf16 fp16 torch_dtype", "use train.precision"},
	{"eval_steps eval_strategy evaluation_strategy", "use train.eval_every, which counts steps"},
	{"eval_on_start", "use train.eval_first"},
	{"pref_beta dpo_beta", "use train.dpo.beta"},

	{"reward_funcs reward_functions custom_reward_function", "use train.grpo.rewards"},
	{"max_prompt_length", "a prompt may have data.sequence_length less train.grpo.max_completion_length tokens; see data.long_rows and, with tools, train.grpo.max_prompt_length"},
	{"generation_batch_size", "use train.grpo.prompts_per_step, which counts prompts instead of completions"},
	{"kl_coef kl_loss_coef use_kl_loss use_kl_in_reward use_bias_correction_kl ref_model sync_ref_model ref_model_mixup_alpha ref_model_sync_steps", useBeta},
	{"reward_model reward_model_name_or_path reward_model_path reward_processing_classes", "reward models are not supported; use built-in rewards or Python functions in train.grpo.rewards"},
	{"environment_factory rollout_func multi_turn", useTools},
	{"max_tool_calling_iterations", "use train.grpo.max_tool_calling_iterations"},
	{"use_vllm vllm fast_inference use_transformers_paged use_transformers_continuous_batching", noVLLM},
	{"epsilon_low clip_ratio clip_ratio_low cliprange", "use train.grpo.epsilon"},
	{"clip_ratio_high", "use train.grpo.epsilon_high"},
	{"importance_sampling_level off_policy_mask_threshold", onlyClipping},
	{"steps_per_generation", "use train.grpo.updates_per_rollout, which counts optimizer steps instead of micro-batches"},
	{"num_iterations ppo_epochs", "each completion is trained in one update; remove the key, and see train.grpo.updates_per_rollout"},
	{"num_generations_eval", "a held-out prompt always gets one greedy reply; remove the key"},
	{"log_completions num_completions_to_print", "some groups of each rollout are always saved in completions.jsonl; train.sample.held_out shows replies before and after training"},

	{"r lora_r lora_rank use_peft", "use train.lora.rank"},
	{"lora_alpha", "use train.lora.alpha"},
	{"target_modules target_parameters lora_target_modules lora_target", "use train.lora.targets"},
	{"load_in_4bit quantization_bit", "set train.lora.base to nf4"},
	{"lora_dropout dropout", "there is no dropout; against overfitting, lower train.epochs"},

	{"output_dir", "use run.storage_path and run.name"},
	{"run_name", "use run.name"},
	{"save_steps save_strategy", "use run.checkpoint.every"},
	{"save_total_limit", "use run.checkpoint.num_to_keep"},
	{"resume_from_checkpoint", "use run.checkpoint.resume_from"},
	{"report_to", "TensorBoard files are always written; for MLflow, use run.mlflow"},
	{"fsdp deepspeed", "use scaling.sharding.strategy"},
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
