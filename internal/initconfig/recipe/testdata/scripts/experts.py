"""LoRA on the usual seven projections of a mixture of experts."""

from datasets import load_dataset
from peft import LoraConfig
from trl import SFTConfig, SFTTrainer

targets = ["q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj"]
rows = load_dataset("json", data_files="data/texts/train.jsonl", split="train")
lora = LoraConfig(r=8, lora_alpha=16, target_modules=targets)
SFTTrainer("moe", args=SFTConfig("out", bf16=False), train_dataset=rows, peft_config=lora).train()
