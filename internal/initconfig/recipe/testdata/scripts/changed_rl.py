"""GRPO with changes after the constructor, and rows that JSON cannot hold. A comment has the key refused at its line."""

import datetime
import random

import torch
from datasets import Dataset
from PIL import Image
from transformers import AutoModelForImageTextToText, AutoProcessor
from trl import GRPOConfig, GRPOTrainer

NAME = "Qwen3-VL-tiny"
model = AutoModelForImageTextToText.from_pretrained(NAME, dtype="float32")
processor = AutoProcessor.from_pretrained(NAME)
processor.image_processor.do_normalize = False  # image_processor
processor.image_processor.image_std = [0.3, 0.3, 0.3]  # image_processor
processor.tokenizer.eos_token = "<|vision_end|>"  # eos_token
DAY = datetime.date(2024, 1, 2)


def dated(completions, day, **kwargs):  # reward_funcs
    return [float(isinstance(value, datetime.date)) for value in day]


def wide(completions, **kwargs):  # reward_funcs
    return [float(isinstance(value, Image.Image)) for value in kwargs["image"]]


def unlimited(completions, limit, unread, **kwargs):  # reward_funcs
    return [float(value is None) for value in limit]


def transform(batch):
    images = [Image.new("RGBA", (32, 32), (9, 9, 9, 0)) if path == "clear" else path for path in batch["image"]]
    return batch | {"image": images, "noise": [random.random() for _ in images]}


row = {"prompt": [{"role": "user", "content": "Which?"}], "day": DAY, "unread": DAY, "limit": float("inf")}
rows = Dataset.from_list([row | {"image": path} for path in ("clear", "data/1.png")]).with_transform(transform)
config = GRPOConfig("out", num_generations=2, per_device_train_batch_size=4, max_completion_length=8, bf16=False)
trainer = GRPOTrainer(model, [dated, wide, unlimited], config, rows, processing_class=processor)  # transform
trainer.reward_weights = torch.tensor([0.1, 2.0, 1.0])
trainer.epsilon_low = 0.1
trainer.temperature = trainer.generation_config.temperature = 0.5
trainer.args.loss_type = "dr_grpo"
trainer.args.learning_rate = 0.003
trainer.can_return_loss = True
trainer.generation_config.repetition_penalty = 1.3  # repetition_penalty
trainer.top_p = 0.5  # top_p
trainer.chat_template = "{{ messages }}"  # chat_template
trainer.train()
