"""Trainer on images whose files do not show what the processor sees."""

import numpy
import torch
from PIL import Image
from transformers import AutoImageProcessor, AutoModelForImageTextToText, AutoTokenizer, Trainer, TrainingArguments

NAME = "Qwen3-VL-tiny"
tokenizer, processor = AutoTokenizer.from_pretrained(NAME), AutoImageProcessor.from_pretrained(NAME, min_pixels=512)
model = AutoModelForImageTextToText.from_pretrained(NAME, dtype="float32")
picture = Image.open("data/1.png").convert("RGB")
transparent = picture.copy()
transparent.putalpha(Image.linear_gradient("L").resize(picture.size))
orientation = Image.Exif()
orientation[0x0112] = 6
picture.save("rotated.jpg", exif=orientation)
picture.quantize(4).save("palette.png", transparency=0)
FORMS = [
    (transparent, {}),
    (Image.open("rotated.jpg"), {}),
    ("rotated.jpg", {}),
    (Image.open("palette.png"), {}),
    (picture.convert("L"), {}),
    (numpy.array(picture), {}),
    (picture.resize((processor.patch_size * processor.merge_size,) * 2), {"do_resize": False}),
]


def collate(rows):
    outputs = [processor(FORMS[row][0], return_tensors="pt", **FORMS[row][1]) for row in rows]
    pixels = {key: torch.cat([output[key] for output in outputs]) for key in ("pixel_values", "image_grid_thw")}
    pads = ["<|image_pad|>" * int(grid.prod() // 4) for grid in pixels["image_grid_thw"]]
    texts = [f"<|vision_start|>{pad}<|vision_end|>Form {row}<|im_end|>" for pad, row in zip(pads, rows, strict=True)]
    batch = tokenizer(texts, padding=True, padding_side="right", return_tensors="pt")
    is_image = batch["input_ids"] == model.config.image_token_id
    labels = batch["input_ids"].masked_fill(is_image | (batch["attention_mask"] == 0), -100)
    return {**batch, **pixels, "labels": labels, "mm_token_type_ids": is_image.int()}


arguments = TrainingArguments("out", per_device_train_batch_size=7, remove_unused_columns=False, report_to="none")
Trainer(model, arguments, collate, list(range(len(FORMS)))).train()
