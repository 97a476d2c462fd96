"""Scores the exports of GSPO and of DPO's loss types, with the settings of `gofsdp init`. ../measurements.md has the method."""

import argparse
import json
from pathlib import Path
from statistics import mean

import banking77
import grpo
import grpo_peer
import scoring
from banking77 import Record
from harness import ROOT
from quality import INSTRUCT, Runs, describe, with_training

GSPO = {
    "loss_type": "grpo",
    "importance_sampling_level": "sequence",
    "epsilon": 0.0003,
    "epsilon_high": 0.0004,
    "updates_per_rollout": 4,
    "max_sampling_rounds": 6,
}
GSPO_METRICS = ("clip_ratio/region_mean", "sampling/replaced_groups", "sampling/tied_groups")
LOSS_TYPES = ("sigmoid", "simpo", "orpo", "ipo")
TRAIN_PAIRS, TEST_PAIRS = 400, 200


def gspo(runs: Runs) -> Record:
    task = grpo.example()
    rows = grpo_peer.read_rows(task["data"]["path"][0])
    flags = [f"--reward={spec}" for spec in task["train"]["grpo"]["rewards"]]
    flags += [f"--set=train.grpo.{key}={value}" for key, value in GSPO.items()]
    configs = [runs.init(INSTRUCT, rows, "--lora", f"--set=train.seed={n}", f"--set=data.seed={n}", *flags) for n in runs.args.seeds]
    results = []
    for config, run in zip(configs, runs.pool.map(runs.train, configs), strict=True):
        held_out = grpo_peer.held_out_rewards(str(run / "model"), task)
        print(held_out, flush=True)
        by_step = grpo.step_metrics(grpo.read_steps(run), GSPO_METRICS)
        results.append(describe(run, config) | {"held_out": held_out, "means": {name: mean(by_step[name]) for name in by_step}})
    rewards = [result["held_out"]["reward"] for result in results]
    return {"summary": {"reward": mean(rewards), "by_seed": rewards}, "runs": results}


def pairs(runs: Runs) -> Record:
    rows = banking77.read(runs.args.data / "train.csv")
    train = banking77.convert(rows[:TRAIN_PAIRS], "preferences", rows)
    test = banking77.convert(banking77.read(runs.args.data / "test.csv")[:TEST_PAIRS], "preferences", rows)
    configs = {}
    for loss_type in runs.args.loss_types:
        config = runs.init(INSTRUCT, train, "--lora", f"--set=train.dpo.loss_type={loss_type}")
        configs[loss_type] = with_training(config, drift=False, task={}, sample={})  # these do not change the weights
    trained = runs.pool.map(runs.train, configs.values())
    accuracy = {"untrained": runs.in_transformers(scoring.pair_accuracy, INSTRUCT, test)}
    results = {}
    for (loss_type, config), run in zip(configs.items(), trained, strict=True):
        accuracy[loss_type] = runs.in_transformers(scoring.pair_accuracy, run / "model", test)
        print(accuracy, flush=True)
        results[loss_type] = describe(run, config)
    return {"summary": accuracy, "runs": results}


PARTS = {"gspo": gspo, "pairs": pairs}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("data", type=Path, help="directory with BANKING77's train.csv and test.csv")
    add("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="comparisons to run")
    add("--seeds", nargs="+", type=int, default=[0, 1], help="of gspo")
    add("--loss-types", nargs="+", choices=LOSS_TYPES, default=LOSS_TYPES, help="of pairs")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--jobs", type=int, default=1, help="runs at a time; each takes one core")
    add("--work", type=Path, default=ROOT / ".cache/losses", help="keeps finished runs; delete it to start again")
    add("--out", type=Path, default=ROOT / "bench/finetune/results", help="directory of the JSON results")
    args = parser.parse_args()
    runs = Runs(args)
    args.out.mkdir(parents=True, exist_ok=True)
    for part in args.parts:
        result = grpo.describe_software(args.gofsdp) | PARTS[part](runs)
        path = args.out / f"losses-{part}.json"
        path.write_text(json.dumps(result, indent=1) + "\n")
        print(f"{part}: {json.dumps(result['summary'])}\nwrote {path}", flush=True)


if __name__ == "__main__":
    main()
