"""Finds the images behind a batch's pixel values, by recording the inputs of the image processor."""

from __future__ import annotations

import hashlib
import json
import sys
from typing import Any

from . import session
from .patching import after_import, wrap

DIRECTORY = session.ROWS / "images"
limits: dict[str, int] = {}  # of the rows' images, in pixels


def names_of(output: Any) -> list[str]:
    """Returns a file name for each image of a processor's output or a batch. It survives lists and casts to bf16."""
    import torch

    sizes = torch.as_tensor(output["image_grid_thw"]).reshape(-1, 3).prod(1).tolist()
    pixels = torch.as_tensor(output["pixel_values"]).to(torch.bfloat16).reshape(sum(sizes), -1)
    return [hashlib.sha256(part.view(torch.int16).numpy().tobytes()).hexdigest()[:20] for part in pixels.split(sizes)]


def flatten(images: Any) -> list[Any]:
    return [image for item in images for image in flatten(item)] if isinstance(images, list | tuple) else [images]


def limits_of(processor: Any, options: dict[str, Any]) -> dict[str, int]:
    size = options.get("size") or processor.size
    return {
        "min_pixels": options.get("min_pixels") or vars(processor).get("min_pixels") or size["shortest_edge"],
        "max_pixels": options.get("max_pixels") or vars(processor).get("max_pixels") or size["longest_edge"],
    }


def process(original: Any, processor: Any, images: Any = None, *args: Any, **options: Any) -> Any:
    """Saves the inputs in files, because datasets may map in other processes."""
    from transformers.image_utils import load_image

    output = original(processor, images, *args, **options)
    if images is None or "image_grid_thw" not in output:
        return output
    DIRECTORY.mkdir(exist_ok=True)
    (session.DIRECTORY / "limits.json").write_text(json.dumps(limits_of(processor, options)))
    for image, name in zip(flatten(images), names_of(output), strict=True):
        if not (path := DIRECTORY / f"{name}.png").exists():
            load_image(image).save(path, compress_level=1)
    return output


@after_import("transformers.image_processing_utils")
def patch_processor(module: Any) -> None:
    def initialize(original: Any, processor: Any, *args: Any, **options: Any) -> None:
        if disable := getattr(sys.modules.get("datasets"), "disable_caching", None):
            disable()  # a cached map would not call the processor
        if type(processor) not in recorded:  # each class has its own preprocess
            recorded.add(type(processor))
            wrap(type(processor), "preprocess", process)
        original(processor, *args, **options)

    recorded: set[type] = set()
    wrap(module.BaseImageProcessor, "__init__", initialize)


def attach(batch: Any, rows: list[dict[str, Any]], trainer: Any) -> None:
    """Gives each row the files of its runs of image tokens."""
    if batch.get("pixel_values") is None:
        return
    names = names_of(batch)
    if not all((DIRECTORY / f"{name}.png").exists() for name in names):
        session.stop("pixel_values", "they are not the image processor's output; change the images before it instead")
    limits.update(json.loads((session.DIRECTORY / "limits.json").read_text()))
    pad = trainer.model.config.image_token_id
    for row in rows:
        ids = row["input_ids"] if "input_ids" in row else row["prompt_ids"]
        runs = sum(token == pad and before != pad for before, token in zip([None, *ids], ids, strict=False))
        row["images"], names = [f"{name}.png" for name in names[:runs]], names[runs:]
        if pad in row.get("labels", ()):
            text = "the labels train the image tokens; set them to -100 there, as the run does if ignored"
            session.refuse("image_tokens", text, trainer.gofsdp_place)
            row["labels"] = [-100 if label == pad else label for label in row["labels"]]


def encode(value: Any) -> Any:
    """Returns what JSON holds in place of a value of a GRPO row. An image becomes the name of a file."""
    if hasattr(value, "tolist"):
        return value.tolist()
    if not hasattr(value, "getbands"):
        return str(value)
    name = hashlib.sha256(repr((value.size, value.mode)).encode() + value.tobytes()).hexdigest()[:20] + ".png"
    DIRECTORY.mkdir(exist_ok=True)
    value.convert("RGB").save(DIRECTORY / name, compress_level=1)
    return name
