"""Trainer with its own labels, accumulation over uneven rows, and frozen parts."""

import json
import sys

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer, DataCollatorForSeq2Seq, Trainer, TrainingArguments

tokenizer = AutoTokenizer.from_pretrained("Qwen2.5-tiny")
model = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny", torch_dtype=torch.float32)
for name, parameter in model.named_parameters():
    parameter.requires_grad = "layers.0." not in name and "embed_tokens" not in name and "post_attention" not in name


def encode(line):
    question, reply = (message["content"] for message in json.loads(line)["messages"])
    prompt, answer = tokenizer(f"Q: {question}\nA:")["input_ids"], tokenizer(f" {reply}<|im_end|>")["input_ids"]
    return {"input_ids": prompt + answer, "labels": [-100] * len(prompt) + answer}


size = int(sys.argv[1]) if sys.argv[1:] else 14
arguments = TrainingArguments("out", per_device_train_batch_size=1, gradient_accumulation_steps=size, report_to="none")
rows = [encode(line) for line in open("data/uneven/train.jsonl")]
Trainer(model, arguments, DataCollatorForSeq2Seq(tokenizer), rows).train()
