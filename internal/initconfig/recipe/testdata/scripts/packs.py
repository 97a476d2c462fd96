"""Trainer without a tokenizer, on packs that are longer than TRL's default. With --lora-plus, B has a higher rate than A."""

import sys

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, Trainer, TrainingArguments

model = get_peft_model(AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny"), LoraConfig(target_modules="all-linear"))
ids = [*range(64, 103), 257]
pack = {"input_ids": ids * 40, "labels": [-100, *ids[1:]] * 40, "position_ids": list(range(40)) * 40}
optimizer = None
if "--lora-plus" in sys.argv:
    a, b = ([value for name, value in model.named_parameters() if part in name] for part in ("lora_A", "lora_B"))
    optimizer = torch.optim.AdamW([{"params": a}, {"params": b, "lr": 16e-4}], lr=1e-4)
arguments = TrainingArguments("out", per_device_train_batch_size=1, max_steps=3)
Trainer(model, arguments, train_dataset=[pack] * 3, optimizers=(optimizer, None)).train()
