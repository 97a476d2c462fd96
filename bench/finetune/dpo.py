"""The DPO rows of compare.py, against TRL's DPOTrainer. README.md describes the method."""

import math
import time
from statistics import mean
from typing import Any, Literal

import banking77
import torch
import transformers
from banking77 import Record
from harness import CHATS, Harness, Job, Run, ratio
from peer import Peer, compiled_graphs

DPO: Job = CHATS | {"form": "preferences", "train.objective": "dpo", "train.lr": 2e-5, "train.warmup": 0}
SPEED_PAIRS = 128  # pairs in the speed benchmark; gofsdp computes reference log-probabilities for all of them
MICRO_BATCHES = (4, 8)  # micro-batch sizes to try for TRL, in pairs; 8 pairs have about 900 tokens


class StepTimer(transformers.TrainerCallback):
    def __init__(self) -> None:
        self.start, self.seconds = 0.0, 0.0

    def on_step_begin(self, *args: Any, **kwargs: Any) -> None:
        self.start = time.perf_counter()

    def on_step_end(self, *args: Any, **kwargs: Any) -> None:
        self.seconds += time.perf_counter() - self.start


class TRL:
    """DPOTrainer in fp32 with SDPA and fused AdamW, without activation checkpointing."""

    def __init__(self, harness: Harness, run: Run) -> None:
        directory, self.work = run.record["model"]["weights_dir"], harness.work
        self.policy = Peer(directory, run.record["threads"])
        self.policy.configure(run.settings)
        self.reference = Peer(directory, run.record["threads"]).model.requires_grad_(False)
        self.compiled = False

    def by_length(self, records: list[Record]) -> list[Record]:
        """Sorts pairs, so that TRL's batches need little padding."""

        def length(record: Record) -> int:
            chats = (record["prompt"] + record[answer] for answer in ("chosen", "rejected"))
            return max(len(self.policy.encode({"messages": chat})) for chat in chats)

        return sorted(records, key=length)

    def train(self, records: list[Record], **options: Any) -> float:
        """Returns the seconds of the steps, which include the reference model's forward passes."""
        import datasets
        import trl

        datasets.disable_progress_bars()
        settings, timer = self.policy.settings, StepTimer()
        args = trl.DPOConfig(
            output_dir=str(self.work / "trl"), use_cpu=True, bf16=False, activation_checkpointing=False, report_to=[],
            save_strategy="no", disable_tqdm=True, seed=0, beta=settings["dpo"]["beta"],
            learning_rate=settings["lr"], max_grad_norm=settings["clip"], **options,
        )  # fmt: skip
        trainer = trl.DPOTrainer(
            model=self.policy.model,
            ref_model=self.reference,
            args=args,
            train_dataset=datasets.Dataset.from_list(records),
            processing_class=self.policy.tokenizer,
            optimizers=(self.policy.optimizer, None),
            callbacks=[timer],
        )
        trainer.remove_callback(transformers.PrinterCallback)
        stance: Literal["default", "force_eager"] = "default" if self.compiled else "force_eager"
        with torch.compiler.set_stance(stance):
            trainer.train()
        return timer.seconds

    def step(self, records: list[Record], micro_batch: int) -> float:
        """Returns the seconds of one step on all records, in their order. It repeats a step that included a compilation."""
        while True:
            graphs = compiled_graphs()
            seconds = self.train(
                records, max_steps=1, lr_scheduler_type="constant", train_sampling_strategy="sequential",
                per_device_train_batch_size=micro_batch, gradient_accumulation_steps=math.ceil(len(records) / micro_batch),
            )  # fmt: skip
            if compiled_graphs() == graphs:
                return seconds

    def tune(self, records: list[Record], mode: str) -> tuple[int, dict[str, float]]:
        """Returns the faster micro-batch size and the trials' seconds. Compiles blocks as Peer.choose_compile does."""
        self.step(records, len(records))  # warmup: allocates the heap and the optimizer state
        eager = {size: self.step(records, size) for size in MICRO_BATCHES}
        best, trials = min(eager, key=eager.__getitem__), {f"eager {size}": seconds for size, seconds in eager.items()}
        if mode != "off":
            for block in (*self.policy.model.model.layers, *self.reference.model.layers):
                block.compile(dynamic=True)
            self.compiled = True
            trials[f"compiled {best}"] = self.step(records, best)
            self.compiled = mode == "on" or trials[f"compiled {best}"] < eager[best]
        return best, trials


def with_pairs(harness: Harness, count: int) -> tuple[Job, list[Record]]:
    records = harness.records("preferences")[:count]
    return DPO | {"data.path": banking77.write(harness.work / "dpo.jsonl", records)}, records


def speed(harness: Harness) -> Record:
    """Compares pairs per second in one epoch, with the reference pass, at gofsdp's mean number of pairs per step."""
    args = harness.args
    job, records = with_pairs(harness, SPEED_PAIRS)
    run = harness.time_steps(job, args.steps or 2)
    per_step = len(records) * run.settings["batch"] / harness.sequences(job)
    peer = TRL(harness, run)
    # Take evenly spaced blocks of the sorted pairs, so that TRL pads as little as on a full sorted dataset.
    pairs, size = peer.by_length(harness.records("preferences")), max(MICRO_BATCHES)
    count = math.ceil(per_step / size)
    blocks = [pairs[(2 * i + 1) * (len(pairs) - size) // (2 * count) :][:size] for i in range(count)]
    sample = [record for block in blocks for record in block]
    micro_batch, trials = peer.tune(blocks[count // 2], args.compile)
    runs, seconds = harness.alternate(job, run, lambda: peer.step(sample, micro_batch))
    parts = [{"reference": r.record["figures"]["reference_seconds"], "steps": r.step_seconds} for r in runs]
    ours = [part["reference"] / len(records) + mean(part["steps"]) / per_step for part in parts]  # seconds per pair
    theirs = [s / len(sample) for s in seconds]
    return {
        **ratio(theirs, ours, args.rounds),
        "examples_per_second": {"gofsdp": 1 / mean(ours), "pytorch": 1 / mean(theirs)},
        "examples_per_step": {"gofsdp": per_step, "pytorch": len(sample)},
        "seconds_per_pair": {"gofsdp": ours, "pytorch": theirs},
        "gofsdp_seconds": parts,
        "job": DPO,
        "threads": run.record["threads"],
        "pytorch": {"compiled": peer.compiled, "micro_batch": micro_batch, "trial_seconds": trials},
    }


def memory(harness: Harness) -> Record:
    fixed: Job = {"train.micro_batch": 2, "scaling.sharding.strategy": "no_shard"}
    jobs = {"dpo": with_pairs(harness, SPEED_PAIRS)[0] | fixed, "sft": CHATS | fixed}
    peaks = {name: harness.time_steps(jobs[name], 0).record["figures"]["peak_memory_bytes"] for name in jobs}
    return {"ratio": peaks["dpo"] / peaks["sft"], "peak_memory_bytes": peaks, "jobs": {**jobs, "dpo": DPO | fixed}}
