"""Print the greedy reply of a multimodal Qwen3.5 model to one user message, in its default thinking mode.

Usage: multimodal.py MODEL_DIR MESSAGE
"""

import sys
from typing import Any

import torch
from transformers import AutoModelForImageTextToText, AutoTokenizer


def load(directory: str, loader: Any = AutoModelForImageTextToText) -> Any:
    """Load a model, and fail where transformers would only warn of missing or unexpected tensors."""
    model, info = loader.from_pretrained(directory, dtype=torch.float32, output_loading_info=True)
    if any(info.values()):
        raise ValueError(f"{directory}: {info}")
    return model


def reply(model: Any, directory: str, message: str, **options: Any) -> str:
    """Return the reply with its stop token. directory has the tokenizer."""
    tokenizer: Any = AutoTokenizer.from_pretrained(directory)
    chat = [{"role": "user", "content": message}]
    ids = tokenizer.apply_chat_template(chat, add_generation_prompt=True, return_tensors="pt")["input_ids"]
    output = model.generate(input_ids=ids, do_sample=False, max_new_tokens=24, **options)
    return str(tokenizer.decode(output[0, ids.shape[1] :]))


if __name__ == "__main__":
    print(reply(load(sys.argv[1]), *sys.argv[1:]))
