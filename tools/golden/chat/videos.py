"""transformers as the other side of cmd/gofsdp/testdata/transformers/videos.txtar, in its directory.

Each argument names a base and its run on rows.jsonl. It repeats the run's AdamW steps with the export's processor,
and compares the losses, the weights and the greedy replies in NAME.jsonl.
"""

import csv
import itertools
import json
import sys
from pathlib import Path
from typing import Any

import numpy as np
import torch
from multimodal import load
from PIL import Image
from transformers import AutoProcessor

TOLERANCE = 1e-4
REPLY_TOKENS = 6


def read_video(part: dict[str, Any]) -> tuple[Any, dict[str, Any]]:
    """Return a list's frames and their metadata, as qwen-vl-utils does."""
    paths = part["video"] + part["video"][-1:] * (len(part["video"]) % 2)
    frames = np.stack([np.asarray(Image.open(path).convert("RGB")) for path in paths])
    return frames, {"fps": part.get("sample_fps", 2), "frames_indices": list(range(len(paths))), "total_num_frames": len(paths)}


def encode(processor: Any, messages: list[Any], prompt: bool) -> dict[str, Any]:
    parts = [part for m in messages if isinstance(m["content"], list) for part in m["content"]]
    images = [Image.open(part["image"]).convert("RGB") for part in parts if part["type"] == "image"]
    videos = [read_video(part) for part in parts if part["type"] == "video"]
    media = {"videos": [v for v, _ in videos], "video_metadata": [m for _, m in videos], "do_sample_frames": False} if videos else {}
    text = processor.apply_chat_template(messages, add_generation_prompt=prompt, tokenize=False)
    if type(processor).__name__ == "Qwen3VLProcessor":  # which does this itself from 5.25 on
        text = text.replace("<|vision_start|><|video_pad|><|vision_end|>", "<|video_pad|>")
    return dict(processor(text=[text], images=images or None, return_tensors="pt", return_mm_token_type_ids=True, **media))


def positions(model: Any, inputs: dict[str, Any]) -> torch.Tensor:
    """Return transformers' positions, with text resuming after a video's largest one. That changes nothing from 5.27.1 on."""
    own = model.model.get_rope_index(**{key: value for key, value in inputs.items() if not key.startswith("pixel")})[0]
    sizes = [len(list(run)) for _, run in itertools.groupby(inputs["mm_token_type_ids"][0].tolist())]
    runs: list[torch.Tensor] = []
    for run in own.split(sizes, dim=-1):
        runs.append(run - run.min() + (runs[-1].max() + 1 if runs else 0))
    return torch.cat(runs, dim=-1)


def logits(model: Any, inputs: dict[str, Any]) -> Any:
    return model(**inputs, position_ids=positions(model, inputs), use_cache=False).logits[0]


def mean_loss(model: Any, examples: list[tuple[dict[str, Any], dict[str, Any]]]) -> torch.Tensor:
    losses = []
    for prompt, chat in examples:
        n = prompt["input_ids"].shape[1]
        targets = chat["input_ids"][0, n:-1]  # without the final line break
        losses.append(torch.nn.functional.cross_entropy(logits(model, chat)[n - 1 : -2], targets, reduction="none"))
    return torch.cat(losses).mean()


def greedy(model: Any, prompt: dict[str, Any], stops: list[int]) -> tuple[list[int], float]:
    """Return the reply and its log-probability."""
    inputs, reply, total = dict(prompt), [], 0.0
    for _ in range(REPLY_TOKENS):
        logprobs = logits(model, inputs)[-1].log_softmax(0)
        token = int(logprobs.argmax())
        total += float(logprobs[token])
        if token in stops:
            break
        reply.append(token)
        for key, value in {"input_ids": token, "attention_mask": 1, "mm_token_type_ids": 0}.items():
            inputs[key] = torch.nn.functional.pad(inputs[key], (0, 1), value=value)
    return reply, total


def read_lines(path: str) -> list[Any]:
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


def compare(name: str) -> None:
    loader: Any = AutoProcessor
    model, export, processor = load(name), load(f"runs/{name}/model"), loader.from_pretrained(f"runs/{name}/model")
    chats = [row["messages"] for row in read_lines("rows.jsonl")]
    examples = [(encode(processor, chat[:-1], True), encode(processor, chat, False)) for chat in chats]
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-3, betas=(0.9, 0.95), eps=1e-4, weight_decay=0)
    errors = []
    for step in csv.DictReader(Path(f"runs/{name}/progress.csv").read_text().splitlines()):
        if step["loss"]:
            optimizer.zero_grad()
            loss = mean_loss(model, examples)
            torch.autograd.backward(loss)
            optimizer.step()
            errors.append(abs(loss.item() - float(step["loss"])))
    with torch.no_grad():
        weights = max(float((a - b).abs().max()) for a, b in zip(model.parameters(), export.parameters(), strict=True))
        stops = processor.tokenizer.convert_tokens_to_ids(["<|im_end|>", "<|endoftext|>"])
        replies = [greedy(export, prompt, stops) for prompt, _ in examples]
    rows = read_lines(f"{name}.jsonl")
    # The two decoders replace runs of invalid bytes differently.
    got = [row["reply"].replace("\ufffd", "") for row in rows]
    want = [processor.tokenizer.decode(ids).replace("\ufffd", "") for ids, _ in replies]
    logprobs = max(abs(row["logprob"] - total) for row, (_, total) in zip(rows, replies, strict=True))
    print(f"{name}: losses differ by {max(errors):.1e}, weights by {weights:.1e}, log-probabilities by {logprobs:.1e}; replies {got!a}")
    if len(errors) != 3 or max(*errors, weights, logprobs) > TOLERANCE or got != want:
        sys.exit(f"{name} differs from transformers, whose replies are {want!a}")


if __name__ == "__main__":
    torch.set_num_threads(1)
    for base in sys.argv[1:]:
        compare(base)
