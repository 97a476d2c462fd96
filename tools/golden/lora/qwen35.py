"""transformers and PEFT as the other side of cmd/gofsdp/testdata/peft/qwen35.txtar, in its directory.

It prints the replies of the models and the adapter that gofsdp trained. Then it writes a text-only
save of base/, a tied one, and adapters on all three, with their losses on text.txt in NAME.loss.
"""

import warnings
from pathlib import Path
from typing import Any

import torch
from multimodal import load, reply
from peft import LoraConfig, PeftModel, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer, GenerationConfig

MESSAGES = ["Ping?", "Hindi?"]

# By name: the base, a new size of its vocabulary, and settings of the adapter.
ADAPTERS: dict[str, tuple[str, int | None, dict[str, Any]]] = {
    "peft-multimodal": ("base", None, dict(target_modules="all-linear")),
    "peft-text": ("text-only", None, dict(target_modules="all-linear")),
    "grown": ("base", 280, dict(modules_to_save=["embed_tokens", "lm_head"])),
    "shrunk": ("tied", 263, {}),
    "grown-rows": ("tied", 280, dict(trainable_token_indices=[3, 275])),
    "grown-head": ("tied", 280, dict(modules_to_save=["lm_head"])),
    "saved-head": ("tied", None, dict(modules_to_save=["lm_head", "input_layernorm"])),
    "saved-embedding": ("tied", None, dict(modules_to_save=["embed_tokens"])),
    "saved-tied": ("tied", None, dict(modules_to_save=["embed_tokens"], ensure_weight_tying=True)),
    "head-lora": ("tied", None, dict(target_modules=["lm_head"])),
    "tables-lora": ("text-only", None, dict(target_modules=["q_proj", "embed_tokens", "lm_head"])),
    "tied-lora": ("tied", None, dict(target_modules=["q_proj", "embed_tokens"], ensure_weight_tying=True)),
}


def print_replies() -> None:
    for directory in "runs/full/model", "runs/lora/model":
        model = load(directory)
        print(directory, *(reply(model, directory, message) for message in MESSAGES))
    directory = "runs/lora/adapter"
    with warnings.catch_warnings():
        warnings.filterwarnings("error", module="peft")  # PEFT only warns of missing tensors
        model = PeftModel.from_pretrained(load("base"), directory)
    stops = GenerationConfig.from_pretrained(directory).eos_token_id  # PEFT would take the base's
    print(directory, *(reply(model, directory, message, eos_token_id=stops) for message in MESSAGES))


def write_loss(model: Any, name: str, base: str = "base") -> None:
    tokenizer: Any = AutoTokenizer.from_pretrained(base)
    ids = torch.tensor([[*tokenizer.encode(Path("text.txt").read_text()), tokenizer.eos_token_id]])
    Path(name + ".loss").write_text(str(model(input_ids=ids, labels=ids, use_cache=False).loss.item()))


def load_base(directory: str) -> Any:
    loader: Any = AutoModelForCausalLM
    return load(directory) if directory == "base" else loader.from_pretrained(directory, dtype=torch.float32)


def write_adapter(name: str, directory: str, vocabulary: int | None, settings: dict[str, Any]) -> None:
    base = load_base(directory)
    if vocabulary:
        base.resize_token_embeddings(vocabulary, mean_resizing=False)
    config: dict[str, Any] = {"task_type": "CAUSAL_LM", "r": 4, "target_modules": ["q_proj", "out_proj"], **settings}
    model = get_peft_model(base, LoraConfig(**config))
    for parameter, values in model.named_parameters():
        if values.requires_grad and ".visual." not in parameter:  # training on text leaves those
            values.add_(0.1 * torch.randn_like(values))
    model.save_pretrained(name)
    write_loss(model, name)


def main() -> None:
    print_replies()
    loader: Any = AutoModelForCausalLM
    model = loader.from_pretrained("base", dtype=torch.float32)
    for directory in "text-only", "tied":
        if directory == "tied":
            model.config.tie_word_embeddings, model.lm_head.weight = True, model.get_input_embeddings().weight
        model.save_pretrained(directory)
        AutoTokenizer.from_pretrained("base").save_pretrained(directory)
    write_loss(load_base("text-only"), "text-only")
    for name, adapter in ADAPTERS.items():
        write_adapter(name, *adapter)


if __name__ == "__main__":
    torch.set_num_threads(1)
    torch.manual_seed(0)
    with torch.no_grad():
        main()
