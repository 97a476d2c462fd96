"""Makes fsdp/testdata/towers: three AdamW steps that train the vision encoder, in transformers and in PEFT.

    PYTHONPATH=PEFT VENV/bin/python towers.py ../../../fsdp/testdata/towers

The models and examples are those of images.py. Each step takes all examples.
"""

import json
import random
import sys
from pathlib import Path
from typing import Any

import peft
import torch
from formula import weight
from images import build, configs, decoder_name, inputs, sequences
from make import VERSIONS, cross_entropy
from prefixes import Example
from safetensors.numpy import save_file

STEPS = 3
LR = 2e-3
TOWER_LR = 5e-4
CLIP = 0.5
RANK = 4


def plain_name(name: str) -> str:
    in_decoder: str = decoder_name(name)
    return in_decoder.replace(".default.", ".")


def add_adapters(model: Any) -> None:
    """Adapts the encoder's linear layers and the decoder's down_proj. B is not zero, so that A has a gradient."""
    linears = [name for name, module in model.named_modules() if isinstance(module, torch.nn.Linear)]
    targets = [name for name in linears if ".visual." in name or name.endswith("down_proj")]
    peft.get_peft_model(model, peft.LoraConfig(r=RANK, lora_alpha=2, target_modules=targets))
    with torch.no_grad():
        for name, p in model.named_parameters():
            if p.requires_grad:
                p.copy_(torch.from_numpy(weight(plain_name(name), tuple(p.shape))))


def backward(model: Any, examples: list[Example]) -> float:
    """Accumulates the gradient of the mean loss over all targets, and returns that loss."""
    count = sum(target >= 0 for example in examples for target in example["targets"])
    total = 0.0
    for example in examples:
        logits = model(**inputs(example["ids"]), use_cache=False).logits
        loss = cross_entropy(logits, torch.tensor(example["targets"]), "sum") / count
        loss.backward()
        total += loss.item()
    return total


def write(folder: Path, model: Any, examples: list[Example]) -> None:
    """Saves the encoder's first gradients, each step's loss and norm, and the effects of all steps."""
    params = {plain_name(name): p for name, p in model.named_parameters() if p.requires_grad}
    tower = {name: p.detach().clone() for name, p in params.items() if ".visual." in name}
    groups = [
        {"params": [p], "lr": TOWER_LR if name in tower else LR, "weight_decay": 0.1 if p.dim() > 1 else 0.0}
        for name, p in params.items()
    ]
    optimizer = torch.optim.AdamW(groups, betas=(0.9, 0.95), eps=1e-8)
    folder.mkdir(parents=True, exist_ok=True)
    case: dict[str, Any] = {"versions": VERSIONS | {"peft": peft.__version__}, "lr": LR, "tower_lr": TOWER_LR}
    case |= {"clip": CLIP, "rank": RANK, "losses": [], "norms": []}
    for step in range(STEPS):
        optimizer.zero_grad()
        case["losses"].append(backward(model, examples))
        if step == 0:
            save_file({"grad/" + name: params[name].grad.numpy() for name in tower}, folder / "tensors.safetensors")
        case["norms"].append(torch.nn.utils.clip_grad_norm_(params.values(), CLIP).item())
        optimizer.step()
    case["moved"] = {name: (params[name] - start).norm().item() for name, start in tower.items()}
    case["logits"] = model(**inputs(examples[0]["ids"]), use_cache=False).logits[0, -1].tolist()
    (folder / "case.json").write_text(json.dumps(case) + "\n")


def main() -> None:
    torch.set_num_threads(1)
    for seed, (name, config) in enumerate(configs().items()):
        if name.endswith("moe"):  # its encoder is that of qwen3.5
            continue
        examples = [example for group in sequences(random.Random(seed)).values() for example in group]
        write(Path(sys.argv[1]) / name, build(config).requires_grad_(True), examples)
        adapted = build(config)
        add_adapters(adapted)
        write(Path(sys.argv[1]) / (name + "-lora"), adapted, examples)


if __name__ == "__main__":
    main()
