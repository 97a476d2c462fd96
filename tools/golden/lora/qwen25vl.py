"""transformers and PEFT as the other side of cmd/gofsdp/testdata/peft/qwen25vl.txtar, in its directory.

Each argument names a base and its run. It writes the losses of the run's exports on rows.jsonl, and saves them again.
"""

import json
import shutil
import sys
from pathlib import Path
from typing import Any

import torch
from multimodal import load
from peft import PeftModel, get_peft_model_state_dict
from safetensors.torch import load_file, save_file
from transformers import AutoProcessor


def write_loss(model: Any, processor: Any, name: str) -> None:
    question, answer = json.loads(Path("rows.jsonl").read_text())["messages"]
    options = {"tokenize": True, "return_dict": True, "return_tensors": "pt"}
    length = processor.apply_chat_template([question], add_generation_prompt=True, **options)["input_ids"].shape[1]
    chat = processor.apply_chat_template([question, answer], **options)
    logits = model(**chat, use_cache=False).logits[0, length - 1 : -2]
    loss = torch.nn.functional.cross_entropy(logits, chat["input_ids"][0, length:-1])  # without the final line break
    Path(name + ".loss").write_text(str(loss.item()))


def check_exports(name: str) -> None:
    loader: Any = AutoProcessor
    merged, processor = load(f"runs/{name}/model"), loader.from_pretrained(f"runs/{name}/model")
    write_loss(merged, processor, f"{name}-model")
    merged.save_pretrained(f"{name}-saved")
    processor.save_pretrained(f"{name}-saved")

    adapter = f"runs/{name}/adapter"
    adapted = PeftModel.from_pretrained(load(name), adapter)
    tensors = load_file(f"{adapter}/adapter_model.safetensors")
    if differing := tensors.keys() ^ get_peft_model_state_dict(adapted).keys():
        raise ValueError(f"{adapter}: missing or unexpected tensors: {sorted(differing)}")
    write_loss(adapted, loader.from_pretrained(adapter), f"{name}-adapter")

    old = shutil.copytree(adapter, f"{name}-old-adapter")
    renamed = {key.replace("language_model.", ""): values for key, values in tensors.items()}
    save_file(renamed, f"{old}/adapter_model.safetensors")


if __name__ == "__main__":
    torch.set_num_threads(1)
    with torch.no_grad():
        for base in sys.argv[1:]:
            check_exports(base)
