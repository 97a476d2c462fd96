"""The accuracy mode of compare.py: every variant trains one epoch on the same rows in the same number of steps."""

import random

import banking77
import dpo
from banking77 import Record
from harness import CHATS, LORA, LORA_ALPHA, LORA_RANK, PAIRS, UNSHARED, Harness, Job
from peer import Peer

# The compression variants, each with its values for compress.weights and compress.gradients.
COMPRESSION = {"uncompressed": ("none", "none"), "int8": ("int8", "int8"), "int4": ("int4", "int8")}
VARIANTS = ("unshared", "shared", "pytorch", "lora", "peft", "dpo", "trl", *COMPRESSION)
TASK_BATCH = 64
# On two mesh axes, a gradient is quantized twice.
FOUR_RANKS: Job = PAIRS | {
    "data.sequence_length": 128,
    "train.batch": 4,
    "train.steps": 0,
    "train.precision": "bf16",
    "scaling.num_workers": 4,
    "scaling.sharding.mesh": "2x2",
    "scaling.sharding.strategy": "shard_grad_op",
    "scaling.sharding.reduce_dtype": "bf16",
}


def shared_job(harness: Harness, steps: int) -> Job:
    """Returns a job with shared prefixes, whose sequence length makes an epoch take about `steps` steps."""
    length, tried = 512, {}
    while length not in tried:
        tried[length] = harness.sequences(CHATS | {"data.sequence_length": length})
        length = round(length * tried[length] / steps)
    return CHATS | {"train.batch": 1, "data.sequence_length": min(tried, key=lambda n: abs(tried[n] - steps))}


def run_gofsdp(harness: Harness, job: Job, seed: int, test: list[Record]) -> Record:
    task: Job = {"train.task.path": banking77.write(harness.work / "test.jsonl", test), "train.task.batch": TASK_BATCH}
    run = harness.train(job | task | {"data.seed": seed, "train.seed": seed})
    figures = run.record["figures"]
    wanted = ["steps", "seconds", *(["held_out_loss"] if "data.validation" in job else [])]
    return {"correct": run.record["task"]["score"]["correct"], **{name: figures[name] for name in wanted}}


def run_compression(harness: Harness, variant: str, seed: int) -> Record:
    test = harness.records("pairs", test=True)[: harness.args.test_rows]
    weights, gradients = COMPRESSION[variant]
    job = FOUR_RANKS | {"scaling.sharding.compress.weights": weights, "scaling.sharding.compress.gradients": gradients}
    held_out: Job = {"data.validation": banking77.write(harness.work / "held-out.jsonl", test)}
    return summarize(harness, run_gofsdp(harness, job | held_out, seed, test), test, job)


def summarize(harness: Harness, result: Record, test: list[Record], job: Job) -> Record:
    sizes = {"train_rows": len(harness.records(job["form"])), "test_rows": len(test)}
    return {"accuracy": result["correct"] / len(test), **result, **sizes, "job": job}


def run_pytorch(harness: Harness, job: Job, seed: int, test: list[Record], steps: int) -> Record:
    # Run one gofsdp step to get the resolved model path and training settings.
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
    labels = {"variant": variant, "seed": seed}
    if variant in COMPRESSION:
        return labels | run_compression(harness, variant, seed)
    test = harness.records("chats", test=True)[: harness.args.test_rows]
    steps = max(harness.sequences(UNSHARED) // 2, 1)  # two sequences per step
    job = shared_job(harness, steps) if variant in ("shared", "lora") else UNSHARED
    job = job | (LORA if variant in ("lora", "peft") else {}) | {"train.steps": 0, "train.warmup": min(10, steps // 4)}
    if variant in ("pytorch", "peft"):
        result = run_pytorch(harness, job, seed, test, steps)
    else:
        result = run_gofsdp(harness, job, seed, test)
    return labels | summarize(harness, result, test, job)
