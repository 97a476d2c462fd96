"""The accuracy mode of compare.py: one pass over the same rows in the same number of steps."""

import random

import banking77
import dpo
from banking77 import Record
from harness import CHATS, LORA, LORA_ALPHA, LORA_RANK, UNSHARED, Harness, Job
from peer import Peer

VARIANTS = ("unshared", "shared", "pytorch", "lora", "peft", "dpo", "trl")
TASK_BATCH = 64


def shared_job(harness: Harness, steps: int) -> Job:
    """Returns the job with sharing whose epoch is nearest to that many steps, by its sequence length."""
    length, tried = 512, {}
    while length not in tried:
        tried[length] = harness.sequences(CHATS | {"data.sequence_length": length})
        length = round(length * tried[length] / steps)
    return CHATS | {"train.batch": 1, "data.sequence_length": min(tried, key=lambda n: abs(tried[n] - steps))}


def run_gofsdp(harness: Harness, job: Job, seed: int, test: list[Record]) -> Record:
    task: Job = {"train.task.path": banking77.write(harness.work / "test.jsonl", test), "train.task.batch": TASK_BATCH}
    run = harness.train(job | task | {"data.seed": seed, "train.seed": seed})
    figures = run.record["figures"]
    return {"correct": run.record["task"]["score"]["correct"], "steps": figures["steps"], "seconds": figures["seconds"]}


def run_pytorch(harness: Harness, job: Job, seed: int, test: list[Record], steps: int) -> Record:
    # One step of gofsdp resolves the model and the settings.
    run, lora = harness.train(job | {"train.steps": 1, "train.warmup": 0}), "train.lora.rank" in job
    adapters = (LORA_RANK, LORA_ALPHA) if lora else None
    peer = Peer(run.record["model"]["weights_dir"], run.record["threads"], adapters, seed)
    peer.configure(run.settings | {"warmup": job["train.warmup"]})
    examples = [peer.encode(record) for record in harness.records("chats")]
    random.Random(seed).shuffle(examples)
    seconds = peer.train(examples, steps)
    correct, _ = peer.evaluate([peer.encode(record) for record in test], TASK_BATCH)
    return {"correct": correct, "steps": steps, "seconds": seconds}


def measure(harness: Harness, variant: str, seed: int) -> Record:
    if variant in ("dpo", "trl"):
        row: Record = dpo.accuracy(harness, variant, seed)
        return row
    test = harness.records("chats", test=True)[: harness.args.test_rows]
    steps = max(harness.sequences(UNSHARED) // 2, 1)  # of two sequences
    job = shared_job(harness, steps) if variant in ("shared", "lora") else UNSHARED
    job = job | (LORA if variant in ("lora", "peft") else {}) | {"train.steps": 0, "train.warmup": min(10, steps // 4)}
    if variant in ("pytorch", "peft"):
        result = run_pytorch(harness, job, seed, test, steps)
    else:
        result = run_gofsdp(harness, job, seed, test)
    sizes = {"train_rows": len(harness.records("chats")), "test_rows": len(test)}
    return {"accuracy": result["correct"] / len(test), "variant": variant, "seed": seed, **result, **sizes, "job": job}
