"""Times a GRPO step with an episode function against two alternatives. README.md describes the method."""

import argparse
import csv
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import geometric_mean
from typing import Any

from boxes import CODE, RESULTS, ROOT, has_succeeded

ONE_STEP = {"train.steps": 1, "data.holdout": 0, "train.eval_first": "false", "train.sample.held_out": 0}
TEN_TURNS = {
    "data.sequence_length": 5376,
    "train.grpo.episode": ROOT / "bench/finetune/episodes_task.py:play",
    "train.grpo.prompts_per_step": 1,
    "train.grpo.max_prompt_length": 2493,
    "train.grpo.max_completion_length": 195,
    "train.grpo.temperature": 5,  # so that replies reach their limit
}
Row = dict[str, tuple[str, dict[str, Any]]]  # the config and settings of a ratio's numerator and denominator


def sharing_row(episodes: int) -> Row:
    settings = TEN_TURNS | {"train.grpo.num_generations": episodes}
    return {name: ("episode.yaml", settings | {"data.path": f"{name}.jsonl"}) for name in ("separate", "shared")}


ROWS: dict[str, Row] = {
    "client": {"openai": ("episode.yaml", {}), "tools": ("grpo.yaml", {})},
    "sharing": sharing_row(8),  # the default group
    "sharing-pair": sharing_row(2),
}


def train(args: argparse.Namespace, config: str, settings: dict[str, Any]) -> None:
    flags = [f"--set={key}={value}" for key, value in settings.items()]
    command = [args.gofsdp, "train", f"examples/boxes/{config}", *flags]
    subprocess.run(command, cwd=args.work, stdout=sys.stderr, check=True)


def time_step(args: argparse.Namespace, config: str, settings: dict[str, Any], seed: int) -> dict[str, float]:
    with tempfile.TemporaryDirectory(dir=args.work) as runs:
        own = {"run.storage_path": runs, "run.name": "step", "train.seed": seed, "data.seed": seed}
        train(args, config, ONE_STEP | settings | own)
        (step,) = csv.DictReader(Path(runs, "step/progress.csv").read_text().splitlines())
    columns = "step_time", "generation_time", "completions/mean_length", "frac_reward_zero_std"
    return {name: float(step[name]) for name in columns}


def prepare(args: argparse.Namespace) -> None:
    args.work.mkdir(parents=True, exist_ok=True)
    if not (args.work / "examples").exists():
        (args.work / "examples").symlink_to(ROOT / "examples")
    subprocess.run([sys.executable, CODE], cwd=args.work, check=True)
    for name in ROWS["sharing"]:
        (args.work / f"{name}.jsonl").write_text(json.dumps({"separate": name == "separate"}) + "\n")
    if not has_succeeded(args.work / "runs/boxes-warm"):
        train(args, "warm.yaml", {})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gofsdp", type=Path, default=ROOT / "bin/gofsdp")
    parser.add_argument("--work", type=Path, default=ROOT / ".cache/boxes", help="keeps the warm start")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--rounds", type=int, default=3, help="each has one step of each side")
    args = parser.parse_args()
    prepare(args)
    for row in args.rows:
        rounds = [{name: time_step(args, *job, seed) for name, job in ROWS[row].items()} for seed in range(args.rounds)]
        over, under = ROWS[row]
        ratios = [steps[over]["step_time"] / steps[under]["step_time"] for steps in rounds]
        (RESULTS / f"episodes-{row}.json").write_text(json.dumps({"ratios": ratios, "rounds": rounds}, indent=1) + "\n")
        print(f"{over} over {under}: {geometric_mean(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
