"""Continued pretraining of a tied model for which Unsloth adds a pad token. With --add, it adds two more."""

import sys

from unsloth import FastLanguageModel, add_new_tokens  # isort: skip

from datasets import Dataset
from trl import SFTConfig, SFTTrainer

model, tokenizer = FastLanguageModel.from_pretrained("Qwen2.5-tiny", max_seq_length=64)
if "--add" in sys.argv:
    add_new_tokens(model, tokenizer, ["<sum>", "</sum>"], method="interpolation")
model = FastLanguageModel.get_peft_model(model, r=4, target_modules=["q_proj", "embed_tokens", "lm_head"])
rows = Dataset.from_list([{"text": f"What is {n}?"} for n in range(8)])
SFTTrainer(model=model, processing_class=tokenizer, train_dataset=rows, args=SFTConfig(max_steps=1)).train()
