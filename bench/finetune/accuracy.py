"""The accuracy mode of compare.py: one epoch on four ranks, with and without compressed collectives."""

import banking77
from banking77 import Record
from harness import PAIRS, Harness, Job

# Each variant's values for compress.weights and compress.gradients.
VARIANTS = {"uncompressed": ("none", "none"), "int8": ("int8", "int8"), "int4": ("int4", "int8")}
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


def measure(harness: Harness, variant: str, seed: int) -> Record:
    test = harness.records("pairs", test=True)[: harness.args.test_rows]
    path = banking77.write(harness.work / "test.jsonl", test)
    weights, gradients = VARIANTS[variant]
    job = FOUR_RANKS | {"scaling.sharding.compress.weights": weights, "scaling.sharding.compress.gradients": gradients}
    held_out: Job = {"data.validation": banking77.write(harness.work / "held-out.jsonl", test)}
    task: Job = {"train.task.path": path, "train.task.batch": TASK_BATCH}
    record = harness.train(job | held_out | task | {"data.seed": seed, "train.seed": seed}).record
    correct = record["task"]["score"]["correct"]
    return {
        "variant": variant,
        "seed": seed,
        "accuracy": correct / len(test),
        "correct": correct,
        **{name: record["figures"][name] for name in ("steps", "seconds", "held_out_loss")},
        "train_rows": len(harness.records("pairs")),
        "test_rows": len(test),
        "job": job,
    }
