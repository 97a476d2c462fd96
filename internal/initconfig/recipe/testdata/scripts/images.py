"""Trainer on images, with a collator that calls the processor."""

import json
import sys

from peft import LoraConfig, get_peft_model
from PIL import Image
from transformers import AutoImageProcessor, AutoModelForImageTextToText, AutoTokenizer, Trainer, TrainingArguments

NAME = "Qwen3-VL-tiny"
tokenizer, processor = AutoTokenizer.from_pretrained(NAME), AutoImageProcessor.from_pretrained(NAME, max_pixels=512)
model = AutoModelForImageTextToText.from_pretrained(NAME, dtype="float32")
model.model.visual.blocks.requires_grad_(False)
if "--lora" in sys.argv:
    model = get_peft_model(model, LoraConfig(target_modules=["q_proj", "linear_fc1"]))


def collate(rows):
    pixels = processor.preprocess([Image.open(row["images"][0]) for row in rows], return_tensors="pt")
    pads = ["<|image_pad|>" * int(grid.prod() // 4) for grid in pixels["image_grid_thw"]]
    texts = [
        f"<|vision_start|>{pad}<|vision_end|>{row['messages'][1]['content']}<|im_end|>"
        for pad, row in zip(pads, rows, strict=True)
    ]
    batch = tokenizer(texts, padding=True, padding_side="right", return_tensors="pt")
    is_image = batch["input_ids"] == model.config.image_token_id
    labels = batch["input_ids"].masked_fill(is_image | (batch["attention_mask"] == 0), -100)
    if "--all-labels" in sys.argv:
        labels[is_image] = model.config.image_token_id
    return {**batch, **pixels, "labels": labels, "mm_token_type_ids": is_image.int()}


arguments = TrainingArguments("out", per_device_train_batch_size=14, remove_unused_columns=False, report_to="none")
Trainer(model, arguments, collate, [json.loads(line) for line in open("data/images.jsonl")]).train()
