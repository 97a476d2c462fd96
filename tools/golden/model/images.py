"""Makes fsdp/testdata/images: transformers' positions, losses, gradients and replies on rows with images.

    VENV/bin/python images.py ../../../fsdp/testdata/images

As in gofsdp, each row of an image has a token id of its own, from the vocabulary's size on. Weights and
patches come from formula.py. The vision encoder is frozen.
"""

import copy
import json
import random
import sys
from pathlib import Path
from typing import Any

import numpy as np
import torch
from formula import weight
from make import COMMON, QWEN3_5, QWEN3_5_MOE, VERSIONS, cross_entropy
from prefixes import Example, chat
from safetensors.numpy import save_file
from transformers import (
    AutoModelForImageTextToText,
    Qwen2_5_VLConfig,
    Qwen2VLConfig,
    Qwen3_5Config,
    Qwen3_5MoeConfig,
    Qwen3VLConfig,
)

VOCAB = 33
PAD = VOCAB - 1  # transformers' id of all image rows
PATCH = 3 * 2 * 2 * 2
# In tokens. Two are equal in size, and the sides are below and above the 5 entries of the position table.
GRIDS = [(2, 3), (2, 3), (3, 1), (1, 1), (4, 5)]
FIRST = [VOCAB + sum(rows * columns for rows, columns in GRIDS[:i]) for i in range(len(GRIDS))]


def configs() -> dict[str, Any]:
    """The encoder's head size, 12, is padded on GPUs."""

    def multimodal(kind: Any, text: dict[str, Any], **vision: Any) -> Any:
        vision |= {
            "depth": 3, "hidden_size": 24, "num_heads": 2, "intermediate_size": 37, "patch_size": 2,
            "num_position_embeddings": 25, "out_hidden_size": text["hidden_size"],
        }  # fmt: skip
        return kind(
            text_config=copy.deepcopy(text), vision_config=vision, image_token_id=PAD, tie_word_embeddings=False
        )

    vl = COMMON | {
        "vocab_size": VOCAB, "hidden_size": 24, "num_hidden_layers": 3, "num_attention_heads": 2,
        "num_key_value_heads": 1, "head_dim": 64, "intermediate_size": 37,
        "rope_parameters": {"rope_type": "default", "rope_theta": 100.0, "mrope_section": [14, 10, 8]},
    }  # fmt: skip

    def older(kind: Any, **vision: Any) -> Any:
        text = {key: copy.deepcopy(value) for key, value in vl.items() if key != "head_dim"}
        text |= {"hidden_size": 64, "num_attention_heads": 1, "num_hidden_layers": 2}
        vision |= {"depth": 3, "num_heads": 2, "patch_size": 2}
        return kind(text_config=text, vision_config=vision, image_token_id=PAD, tie_word_embeddings=False)

    # Windows have 3 x 3 tokens, so the largest image has partial ones at the right and the bottom.
    windowed = {"hidden_size": 24, "intermediate_size": 37, "window_size": 12, "fullatt_block_indexes": [1]}
    return {
        "qwen3.5": multimodal(Qwen3_5Config, QWEN3_5.to_dict()),
        "qwen3.5-moe": multimodal(Qwen3_5MoeConfig, QWEN3_5_MOE.to_dict()),
        "qwen3-vl": multimodal(Qwen3VLConfig, vl, deepstack_visual_indexes=[0, 2]),
        "qwen2.5-vl": older(Qwen2_5_VLConfig, out_hidden_size=64, **windowed),
        "qwen2-vl": older(Qwen2VLConfig, embed_dim=24, hidden_size=64, mlp_ratio=2),
    }


def decoder_name(name: str) -> str:
    return name.replace("model.language_model.", "model.")


def build(config: Any) -> Any:
    """The formula takes the encoder's tensors for norms or matrices; see golden.VisionWeight."""
    model = AutoModelForImageTextToText.from_config(config, attn_implementation="eager", dtype=torch.float32)
    with torch.no_grad():
        for name, p in model.named_parameters():
            if ".visual." not in name:
                values = weight(decoder_name(name), tuple(p.shape))
            elif p.dim() == 1 and name.endswith("weight"):
                values = weight(name + ".norm.weight", (len(p),))
            else:
                values = weight(name, (len(p), p.numel() // len(p)))
            p.copy_(torch.from_numpy(values).reshape(p.shape))
    model.model.visual.requires_grad_(False)
    return model.eval()


def inputs(ids: list[int]) -> dict[str, torch.Tensor]:
    """What transformers' processor would return for these ids."""
    tokens = torch.tensor([ids])
    result = {"input_ids": tokens.clamp(max=PAD), "mm_token_type_ids": (tokens >= VOCAB).int()}
    if images := [FIRST.index(i) for i in ids if i in FIRST]:
        patches = [5 * weight(f"image {i}.bias", (4 * GRIDS[i][0] * GRIDS[i][1], PATCH)) for i in images]
        result["pixel_values"] = torch.from_numpy(np.concatenate(patches))
        result["image_grid_thw"] = torch.tensor([[1, 2 * GRIDS[i][0], 2 * GRIDS[i][1]] for i in images])
    return result


def sequences(rng: random.Random) -> dict[str, list[Example]]:
    """Eight sequences, each of at most 80 rows after sharing."""

    def text(low: int, high: int) -> list[int]:
        return [rng.randrange(PAD) for _ in range(rng.randint(low, high))]

    def image(i: int) -> list[int]:
        return [1, *range(FIRST[i], FIRST[i] + GRIDS[i][0] * GRIDS[i][1]), 2]

    system, question, reply = text(3, 5), text(2, 3), text(2, 4)
    return {
        "one image": [chat(text(1, 3) + image(4) + text(2, 4), text(3, 6))],
        "no image": [chat(text(3, 9), text(1, 6)) for _ in range(4)],
        "questions about one image": [chat(system + image(4) + text(1, 3), text(1, 4)) for _ in range(4)],
        "equal text, different images": [chat(system + image(i) + question, reply) for i in (0, 1, 2, 3)],
        "several images in a row": [chat(image(2) + image(0) + text(1, 2) + image(2) + question, text(3, 6))],
        "with and without images": [
            chat(system + image(1) + question, text(2, 4)),
            chat(system + question, text(2, 4)),
            chat(text(2, 3) + image(1), text(2, 4)),
        ],
        "images in later turns": [chat(system + image(0), reply, image(i) + question, text(2, 3)) for i in (1, 3)],
        "only text again": [chat(system + text(1, 3), text(1, 3)) for _ in range(3)],
    }


def greedy(model: Any, examples: list[Example], new: int = 12, least_gap: float = 1e-3) -> list[dict[str, Any]]:
    """Greedy replies to the examples' first prompts, each cut before the first token that rounding could change."""
    replies = []
    for example in examples:
        prompt = example["ids"][: 1 + next(i for i, target in enumerate(example["targets"]) if target >= 0)]
        model.model.rope_deltas = None
        out = model.generate(
            **inputs(prompt), attention_mask=torch.ones(1, len(prompt), dtype=torch.long), do_sample=False,
            max_new_tokens=new, pad_token_id=0, output_logits=True, return_dict_in_generate=True,
        )  # fmt: skip
        top = torch.cat(out.logits).topk(2).values
        certain = int(((top[:, 0] - top[:, 1]) >= least_gap).int().cumprod(0).sum())
        if certain > 0:
            replies.append({"prompt": prompt, "tokens": out.sequences[0, len(prompt) :][:certain].tolist()})
    return replies


def write(folder: Path, config: Any, seed: int) -> None:
    """Runs every example alone, and saves its losses and the gradient of the mean over all targets."""
    model = build(config)
    groups = sequences(random.Random(seed))
    examples = [example for group in groups.values() for example in group]
    count = sum(target >= 0 for example in examples for target in example["targets"])
    for example in examples:
        x = inputs(example["ids"])
        losses = cross_entropy(model(**x, use_cache=False).logits, torch.tensor(example["targets"]), "none")
        (losses.sum() / count).backward()
        example["losses"] = [round(loss, 7) for loss in losses.tolist()]
        example["positions"] = model.model.get_rope_index(**x)[0][:, 0].T.tolist()
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "config.json").write_text(config.to_json_string())
    grads = {"grad/" + decoder_name(name): p.grad.numpy() for name, p in model.named_parameters() if p.requires_grad}
    save_file(grads, folder / "tensors.safetensors")
    lines = ",\n".join(json.dumps({"name": name, "examples": group}) for name, group in groups.items())
    replies = ",\n".join(json.dumps(reply) for reply in greedy(model, examples))
    head = f'"versions": {json.dumps(VERSIONS)}, "grids": {json.dumps(GRIDS)}'
    (folder / "case.json").write_text(f'{{{head}, "sequences": [\n{lines}\n], "greedy": [\n{replies}\n]}}\n')


def main() -> None:
    torch.set_num_threads(1)
    for seed, (name, config) in enumerate(configs().items()):
        write(Path(sys.argv[1]) / name, config, seed)


if __name__ == "__main__":
    main()
