"""Saves images as the image processor sees them, and refuses its settings that a run does not have.

The images behind a batch's pixel values are found by recording the processor's inputs.
"""

from __future__ import annotations

import functools
import hashlib
import json
import math
import sys
from collections.abc import Callable
from typing import Any

from . import assignments, inspection, origin, session
from .patching import after_import, wrap

DIRECTORY = session.ROWS / "images"
SETTINGS = session.DIRECTORY / "image-settings"  # a file for each image, because datasets may map in other processes
BICUBIC = 3
# The settings that a run always has.
FIXED: dict[str, float] = {"do_rescale": True, "do_normalize": True, "rescale_factor": 1 / 255, "resample": BICUBIC}
used: dict[str, Any] = {}  # the settings of the rows' images, as script.Images has them


def names_of(output: Any) -> list[str]:
    """Returns a file name for each image of a processor's output or a batch. It survives lists and casts to bf16."""
    import torch

    sizes = torch.as_tensor(output["image_grid_thw"]).reshape(-1, 3).prod(1).tolist()
    pixels = torch.as_tensor(output["pixel_values"]).to(torch.bfloat16).reshape(sum(sizes), -1)
    return [hashlib.sha256(part.view(torch.int16).numpy().tobytes()).hexdigest()[:20] for part in pixels.split(sizes)]


def flatten(images: Any) -> list[Any]:
    return [image for item in images for image in flatten(item)] if isinstance(images, list | tuple) else [images]


def describe_settings(processor: Any, options: dict[str, Any], pixels: int) -> dict[str, Any]:
    """Returns the settings with which a call of the processor treats an image of this area."""

    def value_of(name: str) -> Any:
        return getattr(processor, name, None) if options.get(name) is None else options[name]

    def place_of(name: str) -> str:
        is_own = value_of(name) == getattr(processor, name, None)
        return is_own and assignments.place_of(processor, name) or origin.current_place()

    def is_fixed(name: str) -> bool:
        value = BICUBIC if getattr(value_of(name), "name", "") == "BICUBIC" else value_of(name)
        return isinstance(value, int | float) and math.isclose(value, FIXED[name], rel_tol=1e-6)

    size = options.get("size") or processor.size
    least = options.get("min_pixels") or vars(processor).get("min_pixels") or size["shortest_edge"]
    most = options.get("max_pixels") or vars(processor).get("max_pixels") or size["longest_edge"]
    if not value_of("do_resize"):  # a run keeps the size of an image within its limits
        least, most = min(least, pixels), max(most, pixels)
    changed = {name: place_of(name) for name in FIXED if not is_fixed(name)}
    methods = inspection.replaced_methods(processor)
    changed |= {name: origin.place_of(function) for name, function in methods if not name.startswith("__")}
    statistics = [
        {"name": name, "values": [float(value) for value in (flatten(value_of(name)) * 3)[:3]], "place": place_of(name)}
        for name in ("image_mean", "image_std")
    ]
    return {"min_pixels": least, "max_pixels": most, "changed": changed, "statistics": statistics}


def use_settings(settings: dict[str, Any]) -> None:
    for name, place in settings["changed"].items():
        session.refuse("image_processor", f"the script changes its {name}, and a run cannot; keep the model's", place)
    used["min_pixels"] = min(settings["min_pixels"], used.get("min_pixels", math.inf))
    used["max_pixels"] = max(settings["max_pixels"], used.get("max_pixels", 0))
    known = used.setdefault("statistics", [])
    known += [statistic for statistic in settings["statistics"] if statistic not in known]


def as_rgb(processor: Any, preprocess: Callable[[Any], Any], image: Any) -> Any:
    """Returns the RGB image that gives the same pixel values as an input of preprocess, or None.

    It has no metadata: the processor ignores an EXIF orientation, whereas a run applies it.
    """
    from PIL import Image
    from transformers.image_transforms import to_pil_image

    source = processor.fetch_images(image) if isinstance(image, str) else image
    if not isinstance(source, Image.Image) and not str(getattr(source, "dtype", "")).endswith("uint8"):
        return None
    source = Image.fromarray(source.__array__()) if getattr(source, "ndim", 3) == 2 else to_pil_image(source)
    result = source.convert("RGB")
    if "A" in source.getbands() or "transparency" in source.info:  # some releases drop it, and others show white
        on_white = Image.alpha_composite(Image.new("RGBA", source.size, "white"), source.convert("RGBA")).convert("RGB")
        if on_white.tobytes() != result.tobytes():
            want = names_of(preprocess(image))
            result = next((option for option in (on_white, result) if names_of(preprocess(option)) == want), None)
    return result and Image.frombytes("RGB", result.size, result.tobytes())


def save(image: Any, name: str) -> None:
    DIRECTORY.mkdir(exist_ok=True)
    image.save(DIRECTORY / f"{name}.png", compress_level=1)


def process(original: Any, processor: Any, images: Any = None, *args: Any, **options: Any) -> Any:
    output = original(processor, images, *args, **options)
    if images is None or "image_grid_thw" not in output:
        return output
    SETTINGS.mkdir(exist_ok=True)
    for image, name in zip(flatten(images), names_of(output), strict=True):
        if (SETTINGS / name).exists():
            continue
        if rgb := as_rgb(processor, lambda one: original(processor, one, *args, **options), image):
            save(rgb, name)
            (SETTINGS / name).write_text(json.dumps(describe_settings(processor, options, math.prod(rgb.size))))
    return output


@after_import("transformers.image_processing_utils")
def patch_processor(module: Any) -> None:
    def initialize(original: Any, processor: Any, *args: Any, **options: Any) -> None:
        if disable := getattr(sys.modules.get("datasets"), "disable_caching", None):
            disable()  # a cached map would not call the processor
        assignments.watch(type(processor))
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
    for name in names:
        if not (SETTINGS / name).exists():
            text = "they are not the image processor's output for 8-bit images; change the images before it instead"
            session.stop("pixel_values", text)
        use_settings(json.loads((SETTINGS / name).read_text()))
    pad = trainer.model.config.image_token_id
    for row in rows:
        ids = row["input_ids"] if "input_ids" in row else row["prompt_ids"]
        runs = sum(token == pad and before != pad for before, token in zip([None, *ids], ids, strict=False))
        row["images"], names = [f"{name}.png" for name in names[:runs]], names[runs:]
        if pad in row.get("labels", ()):
            if type(trainer.data_collator).__module__.startswith("trl."):
                session.differ("", "image tokens are not trained, whereas TRL counts them in its loss")
            else:
                text = "the labels train the image tokens; set them to -100 there, as the run does if ignored"
                session.refuse("image_tokens", text, trainer.gofsdp_place)
            row["labels"] = [-100 if label == pad else label for label in row["labels"]]


def save_prompt_image(processor: Any, image: Any) -> str:
    """Returns the name of the file for an image of a GRPO row."""
    rgb = as_rgb(processor, functools.partial(type(processor).preprocess.__wrapped__, processor), image)
    if rgb is None:
        session.stop("images", f"a row's image is a {type(image).__name__}; use PIL images, paths or arrays of uint8")
    use_settings(describe_settings(processor, {}, math.prod(rgb.size)))
    name = hashlib.sha256(repr(rgb.size).encode() + rgb.tobytes()).hexdigest()[:20]
    if not (DIRECTORY / f"{name}.png").exists():
        save(rgb, name)
    return f"{name}.png"
