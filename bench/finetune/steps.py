"""Measures how the ranks change a small dataset's steps, accuracy and job time. README.md describes the method."""

import argparse
import json
import os
import re
import time
from importlib import metadata
from pathlib import Path
from statistics import mean

import banking77
import scoring
from banking77 import Record, Row
from harness import ROOT, call
from huggingface_hub import hf_hub_download
from quality import INSTRUCT, LABEL_ROWS, Runs, describe, label_rows, with_training

SIZES = (150, 300, 600, 1000)
LONG_ROWS, LONG_CHARACTERS = 3, 1600  # about 430 tokens with the system prompt
RANKS, SEEDS = (1, 4, 8), (0, 1)
LARGE_SHAPE = "qwen2.5-1.5b"
CLUSTER = ("--hardware=g6.12xlarge", "--ranks=8", "--nodes=2")
UNBOUNDED = "--set=train.max_examples_per_step=0"


def with_long_rows(rows: list[Row], count: int, long_rows: int) -> list[Record]:
    """Returns the first rows as chats, and long chats that each join the later messages of one intent."""
    intents = sorted({row["category"] for row in rows})[:long_rows]
    joined = [" ".join(row["text"] for row in rows[count:] if row["category"] == intent) for intent in intents]
    long = [{"category": intent, "text": text[:LONG_CHARACTERS]} for intent, text in zip(intents, joined, strict=True)]
    chats: list[Record] = banking77.convert(rows[:count] + long, "chats", rows)
    return chats


class Steps(Runs):
    def __init__(self, args: argparse.Namespace) -> None:
        super().__init__(args)
        self.config = self.work / "init.yaml"  # the last that init wrote
        self.train_rows = banking77.read(args.data / "train.csv")
        labelled, test = label_rows(self.train_rows, banking77.read(args.data / "test.csv"), args.intents)
        self.chats = with_long_rows(labelled, LABEL_ROWS, LONG_ROWS)
        self.test = banking77.convert(test, "chats", test)

    def inspect(self, ranks: int, *flags: str) -> tuple[int, int, int]:
        """Returns the batch, sequence length and steps that a run derives from the last config of init."""
        output = call([self.args.gofsdp, "data", "inspect", self.config, f"--set=scaling.num_workers={ranks}", *flags])
        [found] = re.findall(r"chooses batch=(\d+) sequence_length=(\d+) .*\((\d+) steps? of", output)
        return int(found[0]), int(found[1]), int(found[2])

    def counts(self) -> list[Record]:
        """Counts the steps on each number of ranks, with init's bound and without it."""
        results = []
        for size in SIZES:
            for long_rows in (0, LONG_ROWS):
                self.init(INSTRUCT, with_long_rows(self.train_rows, size, long_rows), "--lora")
                steps = {ranks: self.inspect(ranks)[2] for ranks in RANKS}
                unbounded = {ranks: self.inspect(ranks, UNBOUNDED)[2] for ranks in RANKS}
                results.append({"rows": size, "long_rows": long_rows, "steps": steps, "unbounded_steps": unbounded})
        return results

    def accuracy(self) -> Record:
        """Trains on one rank with the steps of one rank and of eight, and scores the exports."""

        def measure(config: Record) -> Record:
            run = self.train(config)
            accuracy = self.in_transformers(scoring.exact_match, run / "model", self.test)
            return describe(run, config) | {"accuracy": accuracy}

        pending = []
        for seed in SEEDS:
            config = self.init(INSTRUCT, self.chats, "--lora", f"--set=data.seed={seed}", f"--set=train.seed={seed}")
            config = with_training(config, sample={}, task={})  # they take time, and do not change the weights
            batch, length, _ = self.inspect(8)
            eight = with_training(config, batch=batch) | {"data": config["data"] | {"sequence_length": length}}
            pending += [(8, self.pool.submit(measure, eight)), (1, self.pool.submit(measure, config))]
        runs = [{"steps_of_ranks": ranks} | run.result() for ranks, run in pending]
        means = {n: mean(run["accuracy"] for run in runs if run["steps_of_ranks"] == n) for n in (1, 8)}
        return {"test_rows": len(self.test), "mean_by_ranks": means, "runs": runs}

    def job(self) -> Record:
        """Predicts the whole job for a larger model's shape, with init's bound and without it."""
        results = {}
        for name, flags in (("full", []), ("lora", ["--lora"])):
            self.init(INSTRUCT, self.chats, *flags)
            tokenizer = hf_hub_download(INSTRUCT, "tokenizer.json")
            shape = [f"--set=model={LARGE_SHAPE}", f"--set=data.tokenizer={tokenizer}"]
            plan = [self.args.gofsdp, "plan", self.config, "--json", *CLUSTER, *shape]
            bounded, unbounded = (json.loads(call([*plan, *more]))["job"] for more in ([], [UNBOUNDED]))
            results[name] = {
                "ratio": bounded["total_seconds"] / unbounded["total_seconds"],
                "job": bounded,
                "unbounded": unbounded,
            }
        return results


PARTS = {"counts": Steps.counts, "accuracy": Steps.accuracy, "job": Steps.job}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("data", type=Path, help="directory with BANKING77's train.csv and test.csv")
    add("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="measurements to make")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--intents", type=int, default=10, help="number of labels for accuracy and job, up to 77")
    add("--jobs", type=int, default=os.cpu_count(), help="runs at a time; each takes one core and 2 GB")
    add("--work", type=Path, default=ROOT / ".cache/steps", help="keeps finished runs; delete it to start again")
    add("--out", type=Path, default=ROOT / "bench/finetune/results/steps.json", help="the JSON result")
    args = parser.parse_args()
    steps = Steps(args)
    result: Record = {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "versions": {name: metadata.version(name) for name in ("torch", "transformers")},
    }
    result |= {name: PARTS[name](steps) for name in args.parts}
    args.out.write_text(json.dumps(result, indent=1) + "\n")
    print(f"wrote {args.out}")


if __name__ == "__main__":
    main()
