"""Compare train.freeze and train.unfreeze with transformers and PEFT: parts.py MODEL:CASE...

It runs in the directory of cmd/gofsdp/testdata/peft/parts.txtar. Both sides take the AdamW steps of run.yaml, and
with LoRA start from the same adapters. Each case says by regular expressions what must train.
"""

import csv
import re
import shutil
import subprocess
import sys
import warnings
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from imageloss import loss_tensor, mean_loss
from multimodal import load
from peft import LoraConfig, PeftModel, get_peft_model
from transformers import AutoProcessor

LORA = "lora.rank=4"
DECODER = "language_model|lm_head"
TABLES = "embed_tokens|lm_head"


@dataclass
class Case:
    settings: str  # keys of train, separated by spaces
    trained: str = "^$"
    adapted: str = "^$"  # among the linear layers other than the head
    foreign: tuple[str, ...] = ()  # modules_to_save of an adapter from PEFT, which training continues


CASES = {
    "merger": Case("unfreeze=[visual.merger]", rf"{DECODER}|visual\.merger"),
    "lora-merger": Case(f"{LORA} unfreeze=[visual.merger]", r"visual\.merger", DECODER),
    "aligner": Case("unfreeze=[visual.merger,visual.deepstack_merger_list]", f"{DECODER}|merger"),
    "adapted-mergers": Case(f"{LORA} vision.train=true freeze=[visual.blocks]", adapted=f"{DECODER}|merger"),
    "frozen-llm": Case("vision.train=true vision.lr=0 freeze=[decoder]", "visual"),  # the derived rate is lower
    "lora-frozen-llm": Case(f"{LORA} vision.train=true freeze=[decoder]", adapted="visual"),
    "lora-encoder": Case(f"{LORA} unfreeze=[visual]", "visual", DECODER),
    "one-block": Case("freeze=[decoder] unfreeze=[layers.1]", r"layers\.1\."),
    "later-adapters": Case(f"{LORA} freeze=[layers.0]", adapted=r"layers\.[1-9]"),
    "tables": Case(f"{LORA} unfreeze=[embed_tokens,lm_head]", TABLES, DECODER),
    "lora-block": Case(f"{LORA} unfreeze=[layers.0,model.norm]", r"layers\.0\.|language_model\.norm", r"layers\.[1-9]"),
    "continued": Case("", rf"{TABLES}|visual\.merger", "q_proj", ("embed_tokens", "lm_head", "merger")),
}


def train(model: str, name: str, settings: str) -> Path:
    assignments = [f"model=./{model}", f"run.name={name}", *(f"train.{s}" for s in settings.split())]
    subprocess.run(["gofsdp", "train", "run.yaml", *(f"--set={a}" for a in assignments)], check=True, stdout=subprocess.DEVNULL)
    return Path("runs", name)


def write_tied(source: str, directory: str) -> None:
    """Copy a model, with its head tied to its embedding."""
    shutil.copytree(source, directory, ignore=shutil.ignore_patterns("*.safetensors*"), dirs_exist_ok=True)
    model = load(source)
    model.config.tie_word_embeddings = model.config.text_config.tie_word_embeddings = True
    model.lm_head.weight = model.get_input_embeddings().weight
    model.save_pretrained(directory)


def initial_model(base: str, name: str, case: Case) -> Any:
    """Return the model before step 1, in which only what the case names requires a gradient."""
    model = load(base)
    if not case.foreign and LORA not in case.settings:
        for key, p in model.named_parameters():
            p.requires_grad = bool(re.search(case.trained, key))
        return model
    linears = {key for key, m in model.named_modules() if isinstance(m, torch.nn.Linear) and key != "lm_head"}
    size = sum(p.numel() for key, p in model.named_parameters(remove_duplicate=not case.foreign) if re.search(case.trained, key))
    if case.foreign:
        model = get_peft_model(model, LoraConfig(target_modules=[case.adapted], modules_to_save=list(case.foreign)))
        for p in model.parameters():
            p.data += 0.01 * p.requires_grad * torch.randn_like(p)
        model.save_pretrained(name)
    else:
        model = PeftModel.from_pretrained(model, train(base, f"{name}-initial", f"{case.settings} lr=0") / "adapter", is_trainable=True)
    assert set(model.targeted_module_names) == {key for key in linears if re.search(case.adapted, key)}
    assert size == sum(p.numel() for key, p in model.named_parameters() if p.requires_grad and ".lora_" not in key)
    return model


def compare(base: str, name: str, case: Case) -> None:
    model = initial_model(base, name, case)
    run = train(name if case.foreign else base, name, case.settings)
    loader: Any = AutoProcessor
    processor = loader.from_pretrained(run / "model")
    params = [p for p in model.parameters() if p.requires_grad]
    groups = [{"params": [p], "weight_decay": 0.5 * (p.ndim > 1)} for p in params]
    optimizer = torch.optim.AdamW(groups, lr=0.003, betas=(0.9, 0.95), eps=1e-5)
    steps = list(csv.DictReader((run / "progress.csv").read_text().splitlines()))
    assert len(steps) == 3
    losses, norms = [], []
    for step in steps:
        optimizer.zero_grad()
        loss = loss_tensor(model, processor, "rows.jsonl")
        torch.autograd.backward(loss)
        losses.append(abs(loss.item() - float(step["loss"])))
        norms.append(abs(float(step["grad_norm"]) / torch.nn.utils.clip_grad_norm_(params, 1).item() - 1))
        optimizer.step()
    exports = [load(str(run / "model"))]
    if isinstance(model, PeftModel):
        exports.append(PeftModel.from_pretrained(load(base), run / "adapter"))
    with torch.no_grad():
        want = mean_loss(model, processor, "rows.jsonl")
        losses += [abs(mean_loss(export, processor, "rows.jsonl") - want) for export in exports]
    print(f"{name}: losses within {max(losses):.1e}, gradient norms within {max(norms):.1e}")
    assert max(losses) < 3e-4 and max(norms) < 1e-3, (losses, norms)
    adapted = {f"{key}.weight" for key in getattr(model, "targeted_module_names", [])}
    for key, p in load(base).named_parameters():
        if not re.search(case.trained, key) and key not in adapted:
            assert torch.equal(p, exports[0].get_parameter(key)), f"{key} is frozen, and has changed"


def check_new_tokens(base: str) -> None:
    """Check that transformers gives added tokens the ids of training, and that PEFT agrees with the merged model."""
    tokens = ["total", *(f"tag{i}" for i in range(20))]
    run = train(base, "tokens", f"{LORA} new_tokens=[{','.join(tokens)}]")
    loader: Any = AutoProcessor
    processor = loader.from_pretrained(run / "model")
    resized = load(base)
    resized.resize_token_embeddings(len(processor.tokenizer), pad_to_multiple_of=64)
    adapted: Any = PeftModel.from_pretrained(resized, run / "adapter")
    ids = processor.tokenizer.encode("".join(tokens))
    assert ids == adapted.active_peft_config.trainable_token_indices["lm_head"]
    assert processor.tokenizer.decode(ids, skip_special_tokens=True) == "".join(tokens)
    with torch.no_grad():
        assert abs(mean_loss(adapted, processor, "rows.jsonl") - mean_loss(load(str(run / "model")), processor, "rows.jsonl")) < 3e-4


if __name__ == "__main__":
    warnings.filterwarnings("error", message=".*missing adapter keys")
    torch.set_num_threads(1)
    torch.manual_seed(0)
    write_tied("q3", "tied")
    check_new_tokens("q25")
    for argument in sys.argv[1:]:
        directory, case_name = argument.split(":")
        compare(directory, f"{directory}-{case_name}", CASES[case_name])
