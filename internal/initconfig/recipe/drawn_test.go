package recipe_test

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// drawer builds a command from random choices.
type drawer struct {
	random *rand.Rand
	words  []string
}

// pick adds one of the options, which are separated by bars. An empty one leaves the trainer's default.
func (d *drawer) pick(options string) string {
	all := strings.Split(options, "|")
	choice := all[d.random.IntN(len(all))]
	d.words = append(d.words, choice)
	return choice
}

func (d *drawer) pickEach(lists ...string) {
	for _, options := range lists {
		d.pick(options)
	}
}

// drawRecipes returns a trainer's commands. Every fifth or so is for pairs, for GRPO or for images.
func drawRecipes(trainer string) (commands []string) {
	const count = 20
	draw := map[string]func(*drawer, int){"llamafactory": drawLLaMAFactory, "swift": drawSwift, "trl": drawTRL}[trainer]
	for i := range count {
		d := &drawer{random: rand.New(rand.NewPCG(uint64(len(trainer)), uint64(i)))}
		draw(d, i%5)
		d.pickEach(
			"|--learning_rate 3e-4", "|--weight_decay 0.05", "||--adam_beta2 0.98 --adam_epsilon 1e-6", "||--max_grad_norm 0.5", "|--seed 7",
			"||--num_train_epochs 2|--num_train_epochs 2.5|--max_steps 9",
			"||--lr_scheduler_type cosine|--lr_scheduler_type constant|--lr_scheduler_type constant_with_warmup|"+
				`--lr_scheduler_type cosine_with_min_lr --lr_scheduler_kwargs {"min_lr_rate":0.1}`,
			"|--warmup_steps 2|--warmup_steps 0.25", "--output_dir out --report_to none --use_cpu true --dataloader_num_workers 0")
		commands = append(commands, strings.Join(slices.DeleteFunc(d.words, func(s string) bool { return s == "" }), " "))
	}
	return commands
}

const drawnBatches = "|--per_device_train_batch_size 2 --gradient_accumulation_steps 2|--per_device_train_batch_size 7|" +
	"--per_device_train_batch_size 1 --gradient_accumulation_steps 3"

func drawLLaMAFactory(d *drawer, kind int) {
	d.pick("llamafactory-cli train --do_train --overwrite_cache")
	if kind == 4 {
		d.pickEach("--model_name_or_path Qwen3-VL-tiny --dataset images --media_dir .", "--template qwen3_vl|--template qwen3_vl_nothink",
			"|--finetuning_type full|--finetuning_type full --freeze_multi_modal_projector false", "|--freeze_vision_tower false", drawnBatches)
		return
	}
	d.pick("--model_name_or_path Qwen2.5-tiny --template qwen|--model_name_or_path Qwen2.5-tiny --template qwen3_nothink|" +
		"--model_name_or_path Qwen3-tiny --template qwen3|--model_name_or_path Qwen3-tiny --template qwen3 --enable_thinking false")
	if kind == 3 {
		d.pickEach("--stage dpo", "--dataset pairs|--dataset chat_pairs", "|--pref_beta 0.3|--pref_ftx 0.2",
			"|--pref_loss ipo|--pref_loss simpo --simpo_gamma 0.7|--pref_loss orpo")
	} else {
		d.pickEach("--dataset alpaca|--dataset history|--dataset sharegpt,alpaca|--dataset tagged|--dataset chats",
			"||--mask_history|--train_on_prompt", "|||--val_size 0.25|--max_samples 9", "|||--cutoff_len 120")
	}
	d.pickEach("||--default_system 'Answer in digits.'", drawnBatches,
		"|--lora_rank 4 --lora_dropout 0.1|--lora_target q_proj,down_proj --lora_alpha 5 --use_rslora|--additional_target embed_tokens|"+
			"--finetuning_type full|--finetuning_type freeze --freeze_trainable_layers 1 --freeze_trainable_modules mlp")
}

func drawSwift(d *drawer, kind int) {
	const cpu = " --torch_dtype float32 --bf16 false --fp16 false --check_model false"
	d.pick([]string{"swift sft", "swift sft", "swift rlhf --rlhf_type grpo", "swift rlhf", "swift sft"}[kind] + cpu)
	if kind == 4 {
		d.pickEach("--model Qwen3-VL-tiny --model_type qwen3_vl --dataset data/images.jsonl", "|--tuner_type full",
			"|--freeze_vit false", "|--freeze_aligner false", drawnBatches)
		return
	}
	d.pick("--model Qwen2.5-tiny --model_type qwen2 --template qwen2_5|--model Qwen3-tiny --model_type qwen3 --template qwen3|" +
		"--model Qwen3-tiny --model_type qwen3 --template qwen3|--model Qwen3-tiny --model_type qwen3 --template qwen3_nothinking")
	switch kind {
	case 2:
		d.pickEach("--dataset data/swift_prompts.jsonl|--dataset data/problems.jsonl", "--max_completion_length 32",
			"--reward_funcs format repetition|--external_plugins plugin.py --reward_funcs is_brief", "|--enable_thinking true")
		drawGRPO(d)
		d.pick("|--overlong_filter true")
	case 3:
		d.pickEach("--dataset data/swift_pairs.jsonl", "|--beta 0.3",
			"|--rpo_alpha 0.5|--loss_type ipo|--rlhf_type simpo|--rlhf_type orpo", drawnBatches)
	default:
		d.pickEach("--dataset data/alpaca.jsonl|--dataset data/history.jsonl|--dataset data/sharegpt.jsonl data/alpaca.jsonl#28|"+
			"--dataset data/chats/train.jsonl|--dataset data/problems.jsonl", "||--loss_scale last_round|--loss_scale all",
			"|||--split_dataset_ratio 0.25|--max_length 150", drawnBatches)
	}
	d.pickEach("||--system 'Answer in digits.'", "|--lora_rank 4 --lora_dropout 0|--target_modules q_proj down_proj --use_rslora true|"+
		"--tuner_type full|--tuner_type full --freeze_parameters model.layers.0 model.embed_tokens")
}

func drawGRPO(d *drawer) {
	d.pickEach("--per_device_train_batch_size 8|--per_device_train_batch_size 4 --gradient_accumulation_steps 2 --num_generations 4|"+
		"--per_device_train_batch_size 4 --num_generations 2 --steps_per_generation 3",
		"|--beta 0.01", "|--temperature 0.7 --top_p 0.9", "|--loss_type dr_grpo --scale_rewards none|--loss_type dapo --epsilon_high 0.28",
		"|--importance_sampling_level sequence")
}

func drawTRL(d *drawer, kind int) {
	d.pick([]string{"trl sft", "trl sft", "trl grpo", "trl dpo", "trl sft"}[kind] + " --bf16 false")
	switch kind {
	case 2:
		d.pickEach("--model_name_or_path Qwen2.5-tiny|--model_name_or_path Qwen3-tiny", "--max_completion_length 32",
			"--dataset_name data/prompts|--dataset_name data/completions", "--reward_funcs scores.brief|--reward_funcs think_format_reward",
			`|--chat_template_kwargs {"enable_thinking":false}`)
		drawGRPO(d)
	case 3:
		d.pickEach("--model_name_or_path Qwen2.5-tiny", "--dataset_name data/pairs|--dataset_name data/message_pairs", "|--beta 0.3",
			"|--loss_type ipo", drawnBatches)
	default:
		d.pickEach("--model_name_or_path Qwen3-tiny --dataset_name data/chats|--model_name_or_path Qwen2.5-tiny --dataset_name data/chats|"+
			"--model_name_or_path Qwen2.5-tiny --dataset_name data/chats --assistant_only_loss|"+
			"--model_name_or_path Qwen2.5-tiny --dataset_name data/completions|--model_name_or_path Qwen3-tiny --dataset_name data/texts|"+
			"--model_name_or_path Qwen3-tiny --dataset_name data/completions --completion_only_loss false", "|||--max_length 120", drawnBatches)
	}
	d.pick("|--use_peft|--use_peft --lora_r 4 --lora_dropout 0 --lora_target_modules all-linear|" +
		"--use_peft --use_rslora --lora_target_modules o_proj up_proj --lora_modules_to_save lm_head")
}
