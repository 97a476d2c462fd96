"""PEFT as the other side of cmd/gofsdp/testdata/peft/tower.txtar, in its directory.

For each model in the arguments, it writes the losses on rows.jsonl of the exports in runs/. It also saves
random adapters on the vision encoder, with their losses.
"""

import sys
import warnings
from pathlib import Path
from typing import Any

import torch
from imageloss import mean_loss
from multimodal import load
from peft import LoraConfig, PeftModel, get_peft_model
from safetensors.torch import load_file, save_file
from transformers import AutoProcessor

ADAPTERS: dict[str, dict[str, Any]] = {
    "linear": {"target_modules": "all-linear", "rank_pattern": {"qkv": 2}, "use_rslora": True},
    "tower": {"target_modules": r".*visual\.blocks\.0\.attn\.(qkv|proj)"},
    "patch": {"target_modules": ["q_proj", "patch_embed.proj"]},
    "saved": {"target_modules": ["q_proj"], "modules_to_save": ["merger"]},
}


def write_loss(model: Any, processor: Any, name: str) -> None:
    Path(f"{name}.loss").write_text(str(mean_loss(model, processor, "rows.jsonl")))


def save_with_old_names(model: Any, directory: str) -> None:
    """Save an adapter with the tensor names of transformers before 4.52."""
    model.save_pretrained(directory)
    path = f"{directory}/adapter_model.safetensors"
    tensors = load_file(path)
    save_file({name.replace("model.visual.", "visual.").replace("language_model.", ""): t.clone() for name, t in tensors.items()}, path)


def compare(base: str) -> None:
    loader: Any = AutoProcessor
    processor = loader.from_pretrained(f"runs/{base}-all/model")  # its template opens no think block
    write_loss(load(f"runs/{base}-all/model"), processor, f"{base}-all")
    write_loss(load(f"runs/{base}-lora/model"), processor, f"{base}-merged")
    write_loss(PeftModel.from_pretrained(load(base), f"runs/{base}-lora/adapter"), processor, f"{base}-lora")
    for name, settings in ADAPTERS.items():
        model = get_peft_model(load(base), LoraConfig(r=4, lora_alpha=4, init_lora_weights=False, **settings))
        model.save_pretrained(f"{base}-{name}")
        write_loss(model, processor, f"{base}-{name}")
        if name == "linear":
            save_with_old_names(model, f"{base}-old")


if __name__ == "__main__":
    warnings.filterwarnings("error", message=".*missing adapter keys")
    torch.set_num_threads(1)
    torch.manual_seed(0)
    with torch.no_grad():
        for directory in sys.argv[1:]:
            compare(directory)
