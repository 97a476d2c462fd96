"""GRPO that samples something else than its arguments say. Each line that ends with a key is refused under that key."""

from functools import partial

from datasets import load_dataset
from transformers import AutoModelForCausalLM, AutoTokenizer, LogitsProcessorList, TrainerCallback
from trl import GRPOConfig, GRPOTrainer

PROGRESS = {"step": 0}


class Clock(TrainerCallback):
    def on_step_end(self, args, state, control, **kwargs):  # callbacks
        PROGRESS["step"] = state.global_step


def late(completions, **kwargs):
    return [10.0 * PROGRESS["step"]] * len(completions)


tokenizer, model = AutoTokenizer.from_pretrained("Qwen3-tiny"), AutoModelForCausalLM.from_pretrained("Qwen3-tiny")
tokenizer.apply_chat_template = partial(tokenizer.apply_chat_template, enable_thinking=False)
model.generate = partial(model.generate, logits_processor=LogitsProcessorList())
rows = load_dataset("json", data_files="data/prompts/train.jsonl", split="train")
config = GRPOConfig("out", num_generations=2, max_completion_length=8, bf16=False)
trainer = GRPOTrainer(model, late, config, rows, processing_class=tokenizer, callbacks=[Clock()])  # generate
trainer.train()
