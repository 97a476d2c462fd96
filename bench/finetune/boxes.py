"""Measures what GRPO teaches the agent of examples/boxes, on unseen items. README.md describes the method."""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from statistics import mean
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
CODE = "examples/boxes/boxes.py"
SEEDS = (0, 1, 2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--work", type=Path, default=ROOT / ".cache/boxes", help="finished runs here are reused")
    parser.add_argument("--out", type=Path, default=ROOT / "bench/finetune/results/boxes.json")
    parser.add_argument("--threads", type=int, default=0, help="of training; it does not affect the results")
    args = parser.parse_args()
    args.work.mkdir(parents=True, exist_ok=True)
    if not (args.work / "examples").exists():
        (args.work / "examples").symlink_to(ROOT / "examples")

    def call(*command: str | Path) -> str:
        return subprocess.run(command, cwd=args.work, stdout=subprocess.PIPE, text=True, check=True).stdout

    def train(config: str, name: str, seed: int) -> None:
        if not (args.work / "runs" / name / "adapter").exists():
            settings = {"run.name": name, "train.seed": seed, "data.seed": seed, "scaling.threads": args.threads}
            flags = [f"--set={key}={value}" for key, value in settings.items()]
            print(call(args.gofsdp, "train", f"examples/boxes/{config}", *flags), file=sys.stderr)

    def evaluate(name: str, environment: str) -> Any:
        code = [f"--environment={CODE}:{environment}", f"--reward={CODE}:right_item"]
        return json.loads(
            call(args.gofsdp, "eval", f"runs/{name}/adapter", "boxes-test.jsonl", *code, "--tokens=192", "--json")
        )

    call(sys.executable, CODE)
    train("warm.yaml", "boxes-warm", 0)
    for seed in SEEDS:
        train("grpo.yaml", f"boxes-{seed}", seed)
    results = {
        "warm_start": [evaluate("boxes-warm", "Boxes")],
        "trained": [evaluate(f"boxes-{seed}", "Boxes") for seed in SEEDS],
        "blank_results": [evaluate(f"boxes-{seed}", "BlankBoxes") for seed in SEEDS],
    }
    args.out.write_text(json.dumps({"seeds": SEEDS, **results}, indent=1) + "\n")
    for name, evaluations in results.items():
        shares = [e["reward"]["mean"] for e in evaluations]
        print(f"{name}: {mean(shares):.1%} right ({min(shares):.0%} to {max(shares):.0%})")


if __name__ == "__main__":
    main()
