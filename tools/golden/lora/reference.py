"""PEFT and bitsandbytes as the reference for gofsdp's adapters. The tests in internal/train/peft_test.go run it.

    reference.py record DIR
        For each case, write to DIR/CASE: base/, adapter/ (with nonzero B), merged/, case.json, and
        as safetensors the first gradients, the adapter after twenty steps, and the NF4 bytes.
    reference.py loss BATCH ADAPTER [BATCH ADAPTER ...]
        Print, as a JSON list, each adapter's loss on the first batch of a case.json.
    reference.py reply RUN MESSAGE...
        Print, as JSON, the greedy and sampled replies of RUN/adapter and RUN/model.
"""

import json
import sys
import warnings
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import bitsandbytes
import torch
import transformers
from masks import set_masks
from peft import AutoPeftModelForCausalLM, LoraConfig, PeftModel, get_peft_model
from safetensors.torch import load_file, save_file
from transformers import AutoModelForCausalLM, AutoTokenizer, BitsAndBytesConfig, GenerationConfig

VOCAB = 97
SHAPE: dict[str, Any] = dict(
    vocab_size=VOCAB, hidden_size=64, num_hidden_layers=3, num_attention_heads=4, num_key_value_heads=2,
    intermediate_size=128, max_position_embeddings=64, initializer_range=0.1,
    bos_token_id=None, eos_token_id=None, pad_token_id=None,
)  # fmt: skip
STEPS, SEQUENCES, LENGTH = 20, 4, 24
LR, CLIP = 2e-3, 1.0
ADAMW: dict[str, Any] = dict(betas=(0.9, 0.95), eps=1e-8, weight_decay=0.1)


@dataclass
class Case:
    family: str
    tied: bool
    lora: dict[str, Any]
    shape: dict[str, Any] = field(default_factory=dict)
    nf4: bool = False
    dtype: torch.dtype = torch.float32  # of the saved adapter


CASES = {
    "all-linear": Case("qwen2", True, dict(r=4, lora_alpha=8, target_modules="all-linear")),
    "patterns": Case(
        "qwen3", False, shape=dict(head_dim=32, intermediate_size=37), dtype=torch.bfloat16,
        lora=dict(
            r=3, lora_alpha=5, use_rslora=True, target_modules=["q_proj", "v_proj", "mlp.down_proj"],
            # The first match wins, and neither pattern is in alphabetical order.
            rank_pattern={"v_proj": 1, r"layers\.[01]\.self_attn\..*": 6}, alpha_pattern={"q_proj": 2.5, "layers.1.*": 11},
        ),
    ),
    "layers": Case(
        "llama", True, dtype=torch.float16,
        lora=dict(
            r=2, lora_alpha=6, target_modules=["k_proj", "up_proj"], layers_to_transform=[1, 2],
            exclude_modules=["layers.2.mlp.up_proj"],
        ),
    ),
    "tied-rows": Case("llama", True, dict(r=2, target_modules=r".*\.(o|gate)_proj", trainable_token_indices=[9, 2])),
    "untied-rows": Case(
        "qwen2", False, dict(r=2, target_modules=["q_proj"], trainable_token_indices={"embed_tokens": [5, 2], "lm_head": [2, 96, 7]})
    ),
    "nf4": Case("qwen2", False, dict(r=4, lora_alpha=8, target_modules=["q_proj", "down_proj"]), nf4=True),
    "dropout": Case("qwen2", True, dict(r=4, lora_alpha=8, target_modules="all-linear", lora_dropout=0.1)),
}  # fmt: skip


def load_base(directory: Path, nf4: bool) -> Any:
    """Load a model in training mode: in evaluation mode, bitsandbytes may repack its weights."""
    options: dict[str, Any] = {}
    if nf4:
        config: Any = BitsAndBytesConfig
        options["quantization_config"] = config(load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_compute_dtype=torch.float32)
        options["device_map"] = "cpu"
    model: Any = AutoModelForCausalLM.from_pretrained(directory, dtype=torch.float32, attn_implementation="eager", **options)
    return model.train()


def loss_of(model: Any, ids: torch.Tensor) -> Any:
    return model(input_ids=ids, labels=ids, use_cache=False).loss


def trainable(model: Any) -> dict[str, Any]:
    """Return the trainable parameters under the names that gofsdp uses."""
    named = ((name, p) for name, p in model.named_parameters() if p.requires_grad)
    return {name.removeprefix("base_model.model.").replace(".default", ""): p for name, p in named}


def write_inputs(case: Case, out: Path) -> None:
    config = transformers.AutoConfig.for_model(case.family, tie_word_embeddings=case.tied, **{**SHAPE, **case.shape})
    auto: Any = AutoModelForCausalLM
    base = auto.from_config(config, dtype=torch.float32)
    with torch.no_grad():
        for p in base.parameters():
            if p.ndim == 1:  # norms and biases
                p.add_(0.1 * torch.randn_like(p))
    base.save_pretrained(out / "base")
    model = get_peft_model(load_base(out / "base", False), LoraConfig(task_type="CAUSAL_LM", **case.lora))
    with torch.no_grad():
        for p in trainable(model).values():  # with B at zero, the gradient of A would be zero too
            p.add_(0.05 * torch.randn_like(p))
    model.save_pretrained(str(out / "adapter"))
    path = out / "adapter" / "adapter_model.safetensors"
    save_file({name: t.to(case.dtype) for name, t in load_file(path).items()}, path, metadata={"format": "pt"})
    if "rank_pattern" in case.lora:  # PEFT sorts the keys as it saves, but reads them in file order
        path = out / "adapter" / "adapter_config.json"
        patterns = {key: case.lora[key] for key in ("rank_pattern", "alpha_pattern")}
        path.write_text(json.dumps({**json.loads(path.read_text()), **patterns}))


def quantized_tensors(model: Any) -> dict[str, torch.Tensor]:
    tensors = {}
    for name, p in model.get_base_model().named_parameters():
        if state := getattr(p, "quant_state", None):
            name = name.replace(".base_layer", "")
            tensors["codes/" + name], tensors["absmax/" + name] = p.data.flatten().clone(), state.absmax.clone()
    # Blocks that span rows, a short last block, an all-zero block, and values halfway between two codes.
    functional: Any = bitsandbytes.functional
    codes = functional.get_4bit_type("nf4", device="cpu")
    edge = torch.cat([torch.zeros(64), torch.ones(1), (codes[1:] + codes[:-1]) / 2, torch.randn(102).clamp(-1, 1)]).reshape(7, 26)
    packed, state = functional.quantize_4bit(edge, blocksize=64, quant_type="nf4")
    return {**tensors, "input/edge": edge, "codes/edge": packed.flatten(), "absmax/edge": state.absmax}


def record_case(case: Case, out: Path) -> None:
    write_inputs(case, out)
    if not case.nf4:
        PeftModel.from_pretrained(load_base(out / "base", False), out / "adapter").merge_and_unload().save_pretrained(out / "merged")
    model = PeftModel.from_pretrained(load_base(out / "base", case.nf4), out / "adapter", is_trainable=True).train()
    if case.nf4:
        save_file(quantized_tensors(model), out / "nf4.safetensors")
    parameters = trainable(model)
    optimizer = torch.optim.AdamW(parameters.values(), lr=LR, foreach=False, **ADAMW)
    batches = torch.randint(VOCAB, (4, SEQUENCES, LENGTH))
    losses, norms = [], []
    dropout = case.lora.get("lora_dropout", 0)
    for step in range(STEPS):
        optimizer.zero_grad()
        if dropout:
            set_masks(model, batches[step % len(batches)], step, dropout)
        loss = loss_of(model, batches[step % len(batches)])
        loss.backward()
        if step == 0:
            save_file({name: p.grad.clone() for name, p in parameters.items()}, out / "gradients.safetensors")
        losses.append(loss.item())
        norms.append(torch.nn.utils.clip_grad_norm_(parameters.values(), CLIP).item())
        optimizer.step()
    save_file({name: p.detach() for name, p in parameters.items()}, out / "trained.safetensors")
    result = dict(nf4=case.nf4, length=LENGTH, lr=LR, clip=CLIP, batches=batches.flatten(1).tolist(), losses=losses, norms=norms)
    (out / "case.json").write_text(json.dumps({**result, "dropout": dropout}))


def record(root: str) -> None:
    for name, case in CASES.items():
        torch.manual_seed(0)
        record_case(case, Path(root) / name)


def print_losses(*arguments: str) -> None:
    warnings.filterwarnings("error", module="peft")  # PEFT only warns of missing tensors and unknown fields
    losses = []
    for batch, adapter in zip(arguments[::2], arguments[1::2], strict=True):
        case = json.loads(Path(batch).read_text())
        if case["nf4"]:
            base = json.loads((Path(adapter) / "adapter_config.json").read_text())["base_model_name_or_path"]
            model = PeftModel.from_pretrained(load_base(base, True), adapter).train()
        else:
            model = AutoPeftModelForCausalLM.from_pretrained(adapter, dtype=torch.float32)
        losses.append(loss_of(model, torch.tensor(case["batches"][0]).reshape(-1, case["length"])).item())
    print(json.dumps(losses))


def print_replies(run: str, *messages: str) -> None:
    replies: dict[str, list[str]] = {}
    for name, loader in ("adapter", AutoPeftModelForCausalLM), ("model", AutoModelForCausalLM):
        directory = Path(run) / name
        tokenizer: Any = AutoTokenizer.from_pretrained(directory)
        model: Any = loader.from_pretrained(directory, dtype=torch.float32)
        # PEFT takes the generation settings from the base, which lacks the stop token.
        stops = GenerationConfig.from_pretrained(directory).eos_token_id
        options: dict[str, Any] = dict(max_new_tokens=24, **({"eos_token_id": stops} if name == "adapter" else {}))
        torch.manual_seed(0)
        for message in messages:
            inputs = tokenizer.apply_chat_template(
                [{"role": "user", "content": message}], add_generation_prompt=True, return_dict=True, return_tensors="pt"
            )
            sampling = dict(do_sample=True, temperature=1.0, top_k=0, num_return_sequences=4)
            for kind, decoding in ("greedy", dict(do_sample=False)), ("sampled", sampling):
                output = model.generate(**inputs, **options, **decoding)
                replies.setdefault(f"{name} {kind}", []).extend(tokenizer.batch_decode(output[:, inputs["input_ids"].shape[1] :]))
    print(json.dumps(replies))


if __name__ == "__main__":
    torch.set_num_threads(1)
    commands: dict[str, Any] = {"record": record, "loss": print_losses, "reply": print_replies}
    commands[sys.argv[1]](*sys.argv[2:])
