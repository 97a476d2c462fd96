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
RESULTS = ROOT / "bench/finetune/results"
FAULTS = {
    "train.grpo.environment_factory": "examples/boxes/faulty.py:FaultyBoxes",
    "train.grpo.tool_timeout": "1s",
    "train.grpo.max_failed_episodes": 0.5,
}


def has_succeeded(run: Path) -> bool:
    """Reads the run's record, since an interrupted run exports an adapter too."""
    record = run / "run.json"
    return record.exists() and json.loads(record.read_text())["outcome"]["state"] == "succeeded"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--work", type=Path, default=ROOT / ".cache/boxes", help="finished runs here are reused")
    parser.add_argument("--out", type=Path, help="default: results/boxes.json, or boxes-faults or boxes-episode")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--faults", action="store_true", help="train with FaultyBoxes, and score without faults")
    parser.add_argument("--episode", action="store_true", help="train and score the loop of agent.py instead")
    parser.add_argument("--threads", type=int, default=0, help="of training; it does not affect the results")
    args = parser.parse_args()
    args.work.mkdir(parents=True, exist_ok=True)
    if not (args.work / "examples").exists():
        (args.work / "examples").symlink_to(ROOT / "examples")

    def call(*command: str | Path) -> str:
        return subprocess.run(command, cwd=args.work, stdout=subprocess.PIPE, text=True, check=True).stdout

    def train(config: str, name: str, seed: int, more: dict[str, Any]) -> None:
        if not has_succeeded(args.work / "runs" / name):
            settings = {"run.name": name, "train.seed": seed, "data.seed": seed, "scaling.threads": args.threads}
            flags = [f"--set={key}={value}" for key, value in (settings | more).items()]
            print(call(args.gofsdp, "train", f"examples/boxes/{config}", *flags), file=sys.stderr)

    def evaluate(name: str, environment: str) -> Any:
        code = [f"--environment={CODE}:{environment}", f"--reward={CODE}:right_item", "--tokens=192"]
        if args.episode:
            code = ["--episode=examples/boxes/agent.py:play"]
        return json.loads(call(args.gofsdp, "eval", f"runs/{name}/adapter", "boxes-test.jsonl", *code, "--json"))

    call(sys.executable, CODE)
    train("warm.yaml", "boxes-warm", 0, {})
    variant = "boxes-episode" if args.episode else "boxes-faults" if args.faults else "boxes"
    runs = {seed: f"{variant}-{seed}" for seed in args.seeds}
    for seed, run in runs.items():
        train("episode.yaml" if args.episode else "grpo.yaml", run, seed, FAULTS if args.faults else {})
    results = {"trained": [evaluate(run, "Boxes") for run in runs.values()]}
    if variant == "boxes":
        results = {"warm_start": [evaluate("boxes-warm", "Boxes")], **results}
        results["blank_results"] = [evaluate(run, "BlankBoxes") for run in runs.values()]
    out = args.out or RESULTS / f"{variant}.json"
    out.write_text(json.dumps({"seeds": args.seeds, **results}, indent=1) + "\n")
    for name, evaluations in results.items():
        shares = [e["reward"]["mean"] for e in evaluations]
        print(f"{name}: {mean(shares):.1%} right ({min(shares):.0%} to {max(shares):.0%})")


if __name__ == "__main__":
    main()
