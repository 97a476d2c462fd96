"""Compares a GRPO step in a pool of KV pages with a release that has only full caches. README.md describes the method."""

import argparse
import csv
import hashlib
import json
import os
import shutil
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

import banking77
import grpo_stories
from banking77 import Record
from generation import processor
from harness import ROOT, call, ratio

PAGE = 128
LONGEST_PROMPT = 128
# Ordinary requests, whose replies end by themselves. The stories of grpo.py nearly always reach their limit.
REQUESTS = (
    "Explain why the sky is blue.",
    "Write a story for children about a baker and a cat.",
    "How should I prepare for a job interview?",
    "Write a Python function that checks whether a number is prime, and explain it.",
)


@dataclass(frozen=True)
class Row:
    prompts: int
    reply_tokens: int
    caches: int  # the memory of both sides, in full caches; 0 leaves it to each
    stories: bool


ROWS = {"tight": Row(4, 1024, 2, stories=False), "ample": Row(2, 192, 0, stories=True)}


@dataclass(frozen=True)
class Step:
    generation_seconds: float
    peak_memory_bytes: int
    mean_reply_tokens: float
    adapter_sha256: str
    generation: Record | None


def write_config(args: argparse.Namespace, row: Row, work: Path) -> Path:
    requests: list[Record] = [{"prompt": [{"role": "user", "content": text}]} for text in REQUESTS]
    rows = banking77.write(work / "rows.jsonl", grpo_stories.rows() if row.stories else requests)
    reward = f"{ROOT}/bench/finetune/grpo_stories.py:variety"
    grpo = {"rewards": [reward], "prompts_per_step": row.prompts, "max_completion_length": row.reply_tokens}
    config = {
        "model": str(args.model),
        "data": {"path": [str(rows)], "holdout": 0, "sequence_length": LONGEST_PROMPT + row.reply_tokens, "cache_dir": str(work)},
        "train": {"objective": "grpo", "grpo": grpo, "lora": {"rank": 16, "merge": False}, "steps": 1, "warmup": 0},
        "scaling": {"device": "cpu", "threads": args.threads, "speculation": "off" if row.caches else "auto"},
        "run": {"storage_path": str(work), "name": "run", "checkpoint": {"every": "off"}},
    }
    path = work / "run.yaml"
    path.write_text(json.dumps(config))
    return path


def train(binary: Path, config: Path, setting: str) -> Step:
    directory = config.parent / "run"
    shutil.rmtree(directory, ignore_errors=True)
    call([binary, "train", config, f"--set=train.grpo.{setting}"])
    record = json.loads((directory / "run.json").read_text())
    with (directory / "progress.csv").open(newline="") as file:
        step = next(row for row in csv.DictReader(file) if row["generation_time"])
    adapter = hashlib.sha256((directory / "adapter/adapter_model.safetensors").read_bytes()).hexdigest()
    peak = record["figures"]["peak_memory_bytes"]
    return Step(float(step["generation_time"]), peak, float(step["completions/mean_length"]), adapter, record.get("generation"))


def compare(args: argparse.Namespace, row: Row, work: Path) -> Record:
    config = write_config(args, row, work)
    plan = json.loads(call([args.gofsdp, "plan", config, "--json"]))
    pool = row.caches * plan["grpo"]["cache_tokens"] // PAGE * PAGE
    ours, theirs = [], []
    for _ in range(args.rounds):
        ours.append(train(args.gofsdp, config, f"cache_tokens={pool}"))
        theirs.append(train(args.baseline, config, f"generation_batch={row.caches}"))
    if len({step.adapter_sha256 for step in ours + theirs}) > 1:
        raise SystemExit("the adapters differ")
    return {
        **asdict(row),
        **ratio([step.generation_seconds for step in theirs], [step.generation_seconds for step in ours], args.rounds),
        "memory_ratio": max(step.peak_memory_bytes for step in ours) / max(step.peak_memory_bytes for step in theirs),
        "steps": {"gofsdp": [asdict(step) for step in ours], "baseline": [asdict(step) for step in theirs]},
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", type=Path, help="the directory of SmolLM2-135M-Instruct")
    parser.add_argument("--baseline", type=Path, required=True, help="the binary of v0.11.0")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--threads", type=int, default=os.cpu_count())
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--out", type=Path, default=ROOT / "bench/finetune/results/pages.json")
    args = parser.parse_args()
    results: Record = {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "gofsdp": call([args.gofsdp, "version"]).splitlines()[0],
        "baseline": call([args.baseline, "version"]).splitlines()[0],
        "hardware": {"cpu": processor(), "threads": args.threads},
    }
    for name in args.rows:
        with tempfile.TemporaryDirectory() as work:
            results[name] = compare(args, ROWS[name], Path(work))
        print(f"{name}: {json.dumps(results[name])}", flush=True)
        args.out.write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
