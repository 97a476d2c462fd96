"""transformers and PEFT as the other side of cmd/gofsdp/testdata/peft/published.txtar, in its directory.

It runs every Python example of the manual on the runs that its arguments name, whose bases have the
same names. Then it writes the losses of gofsdp's exports, and of files as others publish them,
on text.txt to NAME.loss.
"""

import contextlib
import io
import json
import re
import sys
import warnings
from pathlib import Path
from typing import Any

import torch
from multimodal import load
from peft import PeftModel
from qwen35 import write_loss
from safetensors.torch import load_file, save_file
from transformers import AutoModelForCausalLM

ROOT = Path(__file__).parents[3]


def declare_float32(base: str) -> None:
    """Make transformers load a base without rounding its F32 tensors to bf16."""
    path = Path(base, "config.json")
    path.write_text(json.dumps(json.loads(path.read_text().replace("bfloat16", "float32")) | {"dtype": "float32"}))


def run_examples(run: str) -> None:
    """Print each example's output after its page. One that defines `model` also gives RUN.loss."""
    for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]:
        for source in re.findall(r"^```python\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE):
            if "runs/NAME" not in source:  # it loads no export
                continue
            names: dict[str, Any] = {}
            with warnings.catch_warnings(), contextlib.redirect_stdout(io.StringIO()) as output:
                warnings.filterwarnings("error", ".*missing adapter keys")
                exec(compile(source.replace("runs/NAME", f"runs/{run}"), page, "exec"), names)
            print(run, page.name, output.getvalue().strip())
            if "model" in names:
                write_loss(names["model"], run, run)


def write_per_expert_adapter(name: str, base: str) -> None:
    """Write an adapter as PEFT saves it under transformers 4, where experts and routers are linear modules."""
    targets, tensors = ["q_proj", "gate", "gate_proj", "up_proj", "down_proj"], {}
    for key, weight in sorted(load_file(f"{base}/model.safetensors").items()):
        if key.split(".")[-2] in targets:
            module = "base_model.model." + key.removesuffix("weight")
            tensors[module + "lora_A.weight"] = 0.1 * torch.randn(2, weight.shape[1])
            tensors[module + "lora_B.weight"] = 0.1 * torch.randn(weight.shape[0], 2)
    config = dict(peft_type="LORA", base_model_name_or_path=base, r=2, lora_alpha=8, target_modules=targets, bias="all")
    Path(name).mkdir()
    Path(name, "adapter_config.json").write_text(json.dumps(config))
    save_file(tensors, f"{name}/adapter_model.safetensors")
    write_loss(PeftModel.from_pretrained(load(base, AutoModelForCausalLM), name), name, base)


def main() -> None:
    for run in sys.argv[1:]:
        declare_float32(run)
        run_examples(run)
    for run in "vl-full", "vl-moe-full", "vl", "vl-moe":
        write_loss(load(f"runs/{run}/model"), f"{run}-export", "vl")
    write_loss(load("runs/fresh/model", AutoModelForCausalLM), "fresh", "vl")
    write_per_expert_adapter("per-expert", "coder")


if __name__ == "__main__":
    torch.set_num_threads(1)
    torch.manual_seed(0)
    with torch.no_grad():
        main()
