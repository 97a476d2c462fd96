"""The image rows of compare.py: LoRA on a third of Qwen3.5-0.8B's blocks, with random weights."""

import functools
from pathlib import Path

import banking77
import torch
from banking77 import Record
from harness import CHATS, LORA, LORA_ALPHA, LORA_RANK, Harness, Job, Run, compare_steps
from multimodal import QWEN35, Family, ImageBatch, ImageExample, ImagePeer, chat, collate, write_model
from qwen35 import SHAPE, exclude_delta_rule_from_compile

VISION = {"depth": 4, "hidden_size": 768, "intermediate_size": 3072, "num_heads": 12}
IMAGE_SIDE = 16  # in tokens
IMAGES = 24
# By the questions per image: a length that holds two examples, or all of an image's, and four examples in a step.
STEPS: dict[int, Job] = {
    1: {"data.sequence_length": 640, "train.batch": 2},
    4: {"data.sequence_length": 416, "train.batch": 1},
}


def model(harness: Harness) -> Path:
    path: Path = harness.work / "qwen35-images"
    if not path.exists():
        write_model(path, QWEN35, SHAPE, VISION, min_tokens=64)
    return path


def write_rows(harness: Harness, family: Family, questions: int) -> tuple[Path, list[Record]]:
    """Writes JPEG files of smooth noise, each with that many rows of BANKING77 as questions and answers."""
    from PIL import Image

    generator, records = torch.Generator().manual_seed(0), []
    side = IMAGE_SIDE * family.token_side
    for number in range(IMAGES):
        path = harness.work / f"{number}.jpg"
        noise = torch.randint(256, (64, 64, 3), generator=generator, dtype=torch.uint8)
        Image.fromarray(noise.numpy()).resize((side, side)).save(path, quality=85)
        for record in harness.records("chats")[number * questions :][:questions]:
            question, answer = record["messages"][-2:]
            records.append(chat(path, question["content"], answer["content"]))
    return banking77.write(harness.work / f"images-{questions}.jsonl", records), records


def split(examples: list[ImageExample], count: int) -> list[ImageBatch]:
    n = len(examples)
    return [collate(examples[i * n // count : (i + 1) * n // count]) for i in range(count)]


def check_adapters(peer: ImagePeer, run: Run) -> None:
    if (theirs := sum(p.numel() for p in peer.parameters)) != run.record["model"]["adapter_parameters"]:
        raise RuntimeError(f"PEFT trains {theirs} parameters, and gofsdp {run.record['model']}")


def typical_examples(peer: ImagePeer, records: list[Record], count: int) -> list[ImageExample]:
    """Returns examples that are evenly spaced by length, and so have the data's mean length."""
    everything = sorted(map(peer.encode, records), key=len)
    return [everything[(2 * i + 1) * len(everything) // (2 * count)] for i in range(count)]


@functools.cache
def new_peer(path: Path, threads: int) -> ImagePeer:
    exclude_delta_rule_from_compile()
    return ImagePeer(path, threads, (LORA_RANK, LORA_ALPHA))


def speed(harness: Harness, questions: int) -> Record:
    """Compares examples per second, with PyTorch at its best number of micro-batches."""
    args, (path, records) = harness.args, write_rows(harness, QWEN35, questions)
    job = CHATS | LORA | STEPS[questions]
    located = job | {"model": model(harness), "data.path": path, "data.holdout": 0}
    run = harness.time_steps(located, args.steps or 2)
    peer = new_peer(model(harness), run.record["threads"])
    peer.configure(run.settings)
    check_adapters(peer, run)
    per_step = harness.examples_per_step(located, run)
    count = round(per_step)
    examples = typical_examples(peer, records, count)
    peer.compiled = False
    peer.step(split(examples, 1))  # warmup: grows the heap
    trials = {n: peer.step(split(examples, n)) for n in (1, 2, 4) if n <= count}
    batches = split(examples, min(trials, key=trials.__getitem__))
    compile_trial = peer.choose_compile(args.compile, batches[len(batches) // 2])
    runs, seconds = harness.alternate(located, run, lambda: peer.warm_step(batches), args.steps or 1)
    return {
        **compare_steps(runs, seconds, per_step, count),
        "job": job,
        "pytorch": {
            "compiled": peer.compiled,
            "trial_seconds": compile_trial,
            "seconds_by_micro_batches": trials,
            "micro_batches": [list(batch.ids.shape) for batch in batches],
        },
    }
