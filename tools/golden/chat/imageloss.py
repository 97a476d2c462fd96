"""Print a model's loss in transformers on chats of one turn with images: imageloss.py MODEL ROWS."""

import json
import sys
from pathlib import Path
from typing import Any

import torch
from multimodal import load
from transformers import AutoProcessor


def mean_loss(model: Any, processor: Any, rows: str) -> float:
    """Return the mean loss of the replies' tokens. The paths of images start at the working directory."""
    return float(loss_tensor(model, processor, rows))


def loss_tensor(model: Any, processor: Any, rows: str) -> torch.Tensor:
    """Return mean_loss as a differentiable tensor."""
    options = {"tokenize": True, "return_dict": True, "return_tensors": "pt"}
    losses = []
    for line in Path(rows).read_text().splitlines():
        messages = json.loads(line)["messages"]
        length = processor.apply_chat_template(messages[:1], add_generation_prompt=True, **options)["input_ids"].shape[1]
        chat = processor.apply_chat_template(messages, **options)
        ids = chat["input_ids"][0, length:-1]  # without the final line break
        logits = model(**chat, use_cache=False).logits[0, length - 1 : -2]
        losses.append(torch.nn.functional.cross_entropy(logits, ids, reduction="none"))
    return torch.cat(losses).mean()


if __name__ == "__main__":
    loader: Any = AutoProcessor
    with torch.no_grad():
        print(mean_loss(load(sys.argv[1]), loader.from_pretrained(sys.argv[1]), sys.argv[2]))
