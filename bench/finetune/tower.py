"""The Qwen2.5-VL rows of compare.py: LoRA on a scaled-down 3B model with random weights, with a frozen or trained tower.

As a script, it runs one PEFT step and prints the process's peak memory. The arguments are those of main.
"""

import functools
import itertools
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import torch
from banking77 import Record
from harness import CHATS, LORA, LORA_ALPHA, LORA_RANK, Harness, Job, compare_steps
from images import check_adapters, split, typical_examples, write_rows
from multimodal import QWEN25_VL, ImagePeer, write_model
from peer import peak_memory
from torch.utils.checkpoint import checkpoint

# Both parts have a quarter of the 3B model's blocks and 3/8 of its widths, with its head sizes and windows.
TEXT = {
    "num_hidden_layers": 9,
    "hidden_size": 768,
    "intermediate_size": 4128,
    "num_attention_heads": 6,
    "num_key_value_heads": 1,
    "rope_parameters": {"rope_type": "default", "rope_theta": 1e6, "mrope_section": [16, 24, 24]},
}
VISION = {"depth": 8, "hidden_size": 480, "intermediate_size": 1284, "num_heads": 6, "fullatt_block_indexes": [7]}
MICRO_BATCH = 2  # PEFT's examples


def model(harness: Harness) -> Path:
    path: Path = harness.work / "qwen25-vl"
    if not path.exists():
        write_model(path, QWEN25_VL, TEXT, VISION, min_tokens=64)
    return path


def job(train_tower: bool, questions: int) -> Job:
    """Returns a job whose step is one sequence: of two examples, or of all questions about one image."""
    shape: Job = {"data.sequence_length": 640 if questions == 1 else 416, "train.batch": 1, "data.holdout": 0}
    return CHATS | LORA | shape | {"train.vision.train": train_tower, "train.lora.merge": False}


def set_recompute(peer: ImagePeer, enabled: bool) -> None:
    """Sets activation checkpointing for the tower's blocks only."""
    for block in peer.model.model.visual.blocks:
        block.gradient_checkpointing = enabled
        block._gradient_checkpointing_func = functools.partial(checkpoint, use_reentrant=False)


@functools.cache
def new_peer(path: Path, threads: int, train_tower: bool, compiled: bool) -> ImagePeer:
    peer = ImagePeer(path, threads, (LORA_RANK, LORA_ALPHA), train_tower)
    if compiled:
        dynamo: Any = torch._dynamo.config
        dynamo.recompile_limit = 64  # beyond it, the variants of a block would run eagerly
        peer.compile()
    return peer


@functools.cache
def speed(harness: Harness, train_tower: bool, questions: int) -> dict[bool, Record]:
    """Compares examples per second. Returns the rows by whether PEFT recomputes the tower; they share gofsdp's runs."""
    path, records = write_rows(harness, QWEN25_VL, questions)
    located = job(train_tower, questions) | {"model": model(harness), "data.path": path}
    run = harness.time_steps(located, harness.args.steps or 2)
    peer = new_peer(model(harness), run.record["threads"], train_tower, harness.args.compile != "off")
    peer.configure(run.settings)
    check_adapters(peer, run)
    count = max(questions, MICRO_BATCH)
    batches = split(typical_examples(peer, records, count), count // MICRO_BATCH)
    if not peer.optimizer.state:
        peer.step(batches[:1])  # warmup: compiles, and grows the heap
    modes = [False, True] if train_tower else [False]
    next_mode = itertools.cycle(modes)

    def peer_step() -> float:
        set_recompute(peer, next(next_mode))
        return float(peer.warm_step(batches))

    for _ in modes:  # each mode's first step is slower, even after the warmup above
        peer_step()
    runs, seconds = harness.alternate(located, run, peer_step, len(modes))
    per_step = harness.examples_per_step(located, run)
    shapes = [list(batch.ids.shape) for batch in batches]
    return {
        recompute: {
            **compare_steps(runs, seconds[i :: len(modes)], per_step, count),
            "job": job(train_tower, questions),
            "pytorch": {"compiled": peer.compiled, "recomputes_tower": recompute, "micro_batches": shapes},
        }
        for i, recompute in enumerate(modes)
    }


def memory(harness: Harness, recompute: bool) -> Record:
    """Compares the peak RSS of one step with a trained tower."""
    path, _ = write_rows(harness, QWEN25_VL, questions=1)
    run = harness.time_steps(job(train_tower=True, questions=1) | {"model": model(harness), "data.path": path}, 0)
    command = [sys.executable, __file__, *map(str, [model(harness), path, run.record["threads"], recompute])]
    theirs = int(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.split()[-1])
    ours = run.record["figures"]["peak_memory_bytes"]
    return {"ratio": ours / theirs, "peak_memory_bytes": {"gofsdp": ours, "peft": theirs}}


def main(model_dir: str, rows: str, threads: str, recompute: str) -> None:
    peer = new_peer(Path(model_dir), int(threads), train_tower=True, compiled=False)
    peer.settings = {"clip": 1.0}
    set_recompute(peer, recompute == "True")
    lines = Path(rows).read_text().splitlines()[:MICRO_BATCH]
    peer.step(split([peer.encode(json.loads(line)) for line in lines], 1))
    print(peak_memory())


if __name__ == "__main__":
    main(*sys.argv[1:])
