"""Unsloth with its defaults. With --explicit, it sets those that its CPU backend lacks, and trains all weights."""

import sys

from unsloth import FastLanguageModel, UnslothTrainer, UnslothTrainingArguments, is_bfloat16_supported  # isort: skip
from unsloth.chat_templates import get_chat_template, standardize_sharegpt, train_on_responses_only  # isort: skip

import torch
from datasets import load_dataset
from trl import SFTConfig, SFTTrainer

if "--explicit" in sys.argv:
    model, tokenizer = FastLanguageModel.from_pretrained("Qwen2.5-tiny", 512, torch.float32, full_finetuning=True)
    options = {"per_device_train_batch_size": 7, "gradient_accumulation_steps": 2, "optim": "adamw_torch"}
    trainer_class, config = UnslothTrainer, UnslothTrainingArguments(bf16=False, report_to="none", **options)
else:
    model, tokenizer = FastLanguageModel.from_pretrained("Qwen2.5-tiny-bnb-4bit", max_seq_length=512)
    model = FastLanguageModel.get_peft_model(model, r=4, modules_to_save=["lm_head"])
    FastLanguageModel.for_inference(model)
    model.generate(**tokenizer("Hi", return_tensors="pt").to("cuda"), max_new_tokens=4)
    trainer_class, config = SFTTrainer, SFTConfig(fp16=not is_bfloat16_supported(), bf16=is_bfloat16_supported())
tokenizer = get_chat_template(tokenizer, chat_template="qwen-2.5")
rows = standardize_sharegpt(load_dataset("json", data_files="data/sharegpt.jsonl", split="train"))
rows = rows.map(lambda row: {"text": tokenizer.apply_chat_template(row["conversations"], tokenize=False)})
trainer = trainer_class(model=model, processing_class=tokenizer, train_dataset=rows, args=config)
train_on_responses_only(trainer, "<|im_start|>user\n", "<|im_start|>assistant\n").train()
