"""Checks a step of an episode function against transformers. internal/train/episode_oracle_test.go runs it.

    calls.py MODEL...
        Each call in MODEL/case.json must have the prompt ids of a request in MODEL/requests.jsonl, and the case's
        gradients must be the sum over the calls, each computed on its own.
"""

import base64
import hashlib
import io
import json
import sys
from pathlib import Path
from typing import Any

import torch
import transformers
from PIL import Image

TOLERANCE = 1e-4


def encode(processor: Any, messages: list[Any]) -> tuple[str, Any]:
    """Returns the hashes of a request's images, and the model's inputs."""
    files = []
    for part in (p for m in messages if isinstance(m["content"], list) for p in m["content"]):
        if part["type"] == "image_url":
            files.append(base64.b64decode(part.pop("image_url")["url"].partition(",")[2]))
            part["type"] = "image"
    text = processor.apply_chat_template(messages, add_generation_prompt=True, tokenize=False)
    images = {"images": [Image.open(io.BytesIO(file)) for file in files]} if files else {}
    inputs = processor(text=[text], add_special_tokens=False, return_tensors="pt", **images)
    return "".join(hashlib.sha256(file).hexdigest() for file in files), inputs


def check(folder: Path) -> None:
    case = json.loads((folder / "case.json").read_text())
    has_images = any(call["Images"] for call in case["calls"])
    kind = transformers.AutoModelForImageTextToText if has_images else transformers.AutoModelForCausalLM
    model = kind.from_pretrained(folder, dtype=torch.float32)
    processor = transformers.AutoProcessor.from_pretrained(folder)
    requests = {}
    for line in (folder / "requests.jsonl").read_text().splitlines():
        hashes, inputs = encode(processor, json.loads(line))
        requests[hashes, tuple(inputs["input_ids"][0].tolist())] = inputs
    for call in case["calls"]:
        inputs = dict(requests[call["Images"], tuple(call["Prompt"])])
        reply = torch.tensor(call["Reply"])
        del inputs["attention_mask"]
        inputs["input_ids"] = torch.tensor([call["Prompt"] + call["Reply"]])
        if "mm_token_type_ids" in inputs:
            inputs["mm_token_type_ids"] = torch.nn.functional.pad(inputs["mm_token_type_ids"], (0, len(reply)))
        model.model.rope_deltas = None  # those of the last call with an image
        logits = model(**inputs, use_cache=False).logits[0, -len(reply) - 1 : -1] / case["temperature"]
        (call["Weight"] * torch.nn.functional.cross_entropy(logits, reply, reduction="sum")).backward()
    wanted = {name.replace("language_model.", ""): p.grad for name, p in model.named_parameters()}
    got = torch.tensor([value for values in case["gradients"].values() for value in values])
    want = torch.cat([wanted[name].flatten() for name in case["gradients"]])
    error = float((got - want).norm() / want.norm())
    print(f"{len(case['calls'])} calls, images {has_images}: the gradient's relative error is {error:.1e}")
    if not error < TOLERANCE:
        sys.exit(1)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        check(Path(argument))
