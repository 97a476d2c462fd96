"""Fine-tunes on the same BANKING77 rows with gofsdp and with PyTorch, and compares accuracy and training time."""

import argparse
import csv
import json
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import torch
from peer import Peer, Row

ROOT = Path(__file__).resolve().parents[2]
MAX_ACCURACY_GAP = 0.03
MIN_SPEEDUP = 1.3


def sample_rows(source: Path, count: int, destination: Path) -> list[Row]:
    """Writes a seeded random sample of a CSV file, whose rows are sorted by intent."""
    with source.open(newline="", encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    rows = random.Random(0).sample(rows, min(count, len(rows)))
    with destination.open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)
    return rows


def run_gofsdp(work: Path, overrides: list[str]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Trains for one epoch and returns the run record and the resolved `train` settings."""
    settings = [
        f"data.path={work / 'train.csv'}",
        f"train.task.path={work / 'test.csv'}",
        "train.task.before=false",
        "train.steps=0",
        "scaling.device=cpu",
        f"run.storage_path={work}",
        "run.name=run",
        *overrides,
    ]
    command = [str(ROOT / "bin/gofsdp"), "train", str(ROOT / "examples/banking77.yaml")]
    if code := subprocess.call(command + [f"--set={setting}" for setting in settings]):
        sys.exit(code)
    result, _ = json.JSONDecoder().raw_decode((work / "run/result.json").read_text())
    return json.loads((work / "run/run.json").read_text()), result["config"]["train"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path, help="directory with train.csv and test.csv")
    parser.add_argument("--train-rows", type=int, default=2688)
    parser.add_argument("--test-rows", type=int, default=3080)
    parser.add_argument("--packed", action="store_true", help="give PyTorch padding-free batches")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="passed to gofsdp train")
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        train = sample_rows(args.data / "train.csv", args.train_rows, work / "train.csv")
        test = sample_rows(args.data / "test.csv", args.test_rows, work / "test.csv")
        run, settings = run_gofsdp(work, args.set)
    steps, seconds, accuracy = run["figures"]["steps"], run["figures"]["seconds"], run["task"]["score"]["accuracy"]

    torch.set_num_threads(run["threads"])
    peer = Peer(run["model"]["weights_dir"])
    peer_seconds = peer.train(train, steps, settings, args.packed)
    peer_accuracy = peer.accuracy(test)

    gap, speedup = peer_accuracy - accuracy, peer_seconds / seconds
    layout = "packed" if args.packed else "padded"
    print(f"\n{len(train)} training rows in {steps} steps, {len(test)} test rows, {run['threads']} threads")
    print(f"gofsdp   accuracy {accuracy:6.1%}  training {seconds:6.1f} s  ({run['isa']})")
    print(f"PyTorch  accuracy {peer_accuracy:6.1%}  training {peer_seconds:6.1f} s  ({torch.__version__}, {layout})")
    print(f"difference {100 * (accuracy - peer_accuracy):+.1f} points, speedup {speedup:.2f}")
    if gap > MAX_ACCURACY_GAP or speedup < MIN_SPEEDUP:
        sys.exit(f"FAIL: required are at most {100 * MAX_ACCURACY_GAP:.0f} points less and a speedup of {MIN_SPEEDUP}")


if __name__ == "__main__":
    main()
