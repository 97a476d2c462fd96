"""Trainer with a collator that copies the padded ids into the labels."""

from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainingArguments

tokenizer, model = AutoTokenizer.from_pretrained("Qwen2.5-tiny"), AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")


def collate(rows):
    batch = tokenizer.pad(rows, padding_side="right", return_tensors="pt")
    return {**batch, "labels": batch["input_ids"].clone()}


tokenizer.pad_token = "<|im_start|>"
rows = [{"input_ids": list(range(40, end))} for end in (43, 44, 45)]
Trainer(model, TrainingArguments("out"), collate, rows).train()
