"""Unsloth's GRPO with vLLM, or with --dpo its DPO."""

import sys

from unsloth import FastLanguageModel, PatchDPOTrainer, PatchFastRL  # isort: skip

PatchFastRL("GRPO", FastLanguageModel)
PatchDPOTrainer()

from datasets import load_dataset  # noqa: E402
from trl import DPOConfig, DPOTrainer, GRPOConfig, GRPOTrainer  # noqa: E402

model, tokenizer = FastLanguageModel.from_pretrained("Qwen2.5-tiny", 256, fast_inference=True, max_lora_rank=8)
model = FastLanguageModel.get_peft_model(model, r=8, target_modules=["q_proj", "v_proj"])


def brief(completions, **kwargs):
    return [-len(completion) for completion in completions]


pairs = load_dataset("json", data_files="data/pairs/train.jsonl", split="train")
if "--dpo" in sys.argv:
    DPOTrainer(model=model, ref_model=None, args=DPOConfig(), train_dataset=pairs, tokenizer=tokenizer).train()
else:
    config = GRPOConfig(use_vllm=True, num_generations=3, max_completion_length=8, loss_type="dapo", max_steps=5)
    GRPOTrainer(model=model, processing_class=tokenizer, reward_funcs=[brief], args=config, train_dataset=pairs).train()
