"""Trainer with its own AdamW and schedule, a collator that joins its items, and callbacks that only report."""

import json
import socket

import torch
import transformers
from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainerCallback, TrainingArguments

tokenizer = AutoTokenizer.from_pretrained("Qwen2.5-tiny")
model = AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny")


class Reporter(TrainerCallback):
    def on_log(self, args, state, control, logs, optimizer, **kwargs):
        print("invented", logs["loss"], optimizer.param_groups[0]["lr"])

    def on_epoch_end(self, args, state, control, model, **kwargs):
        model.eval()
        model.generate(**tokenizer("Hi", return_tensors="pt").to(model.device))
        model.train()

    def on_save(self, args, state, control, **kwargs):
        kwargs["model"].save_pretrained("saved")


class Notifier(TrainerCallback):
    def on_step_end(self, args, state, control, **kwargs):
        socket.socketpair()
        open("notified", "w").close()


def join(texts):
    ids = tokenizer("<|im_end|>".join([*texts, ""]), return_tensors="pt")["input_ids"]
    return {"input_ids": ids, "labels": ids}


texts = [json.loads(line)["text"] for line in open("data/texts/train.jsonl")][:12]
optimizer = torch.optim.AdamW(model.parameters(), lr=2e-4, betas=(0.8, 0.9), weight_decay=0.05)
schedule = transformers.get_cosine_schedule_with_warmup(optimizer, 2, 9)
arguments = TrainingArguments("out", per_device_train_batch_size=4, remove_unused_columns=False, logging_steps=1)
Trainer(model, arguments, join, texts, optimizers=(optimizer, schedule), callbacks=[Reporter(), Notifier()]).train()
