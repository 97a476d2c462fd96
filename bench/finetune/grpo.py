"""Compares GRPO in gofsdp and in TRL on the task of examples/grpo.yaml. README.md describes the method."""

import argparse
import csv
import json
import math
import os
import subprocess
import sys
import tempfile
import time
from importlib import metadata
from itertools import pairwise
from pathlib import Path
from statistics import mean

import grpo_peer
import yaml
from banking77 import Record
from harness import INDUCTOR_ENVIRONMENT, ROOT, call, ratio
from quality import Runs, describe, digest, with_training

VARIANTS: dict[str, Record] = {"lora": {}, "full": {"lora": {}, "lr": 1e-5}}
STEP_METRICS = ("reward", "frac_reward_zero_std", "completions/mean_length")
QUALITY_MICRO_BATCH = 4  # completions; small, so that several TRL runs fit in memory
MEMORY_STEPS = 2  # the second step is the first that has both activations and optimizer state


def example(variant: str = "lora", seed: int = 0) -> Record:
    config: Record = yaml.safe_load((ROOT / "examples/grpo.yaml").read_text())
    config["data"]["seed"] = config["train"]["seed"] = seed
    config["train"] |= VARIANTS[variant]
    return config


def without_evaluation(config: Record) -> Record:
    """Both trainers then export their last step, and neither sees the test rows."""
    data = config["data"] | {"validation": [], "holdout": 0}
    return config | {"data": data, "train": config["train"] | {"eval_first": False, "sample": {}}}


def step_metrics(steps: list[Record]) -> Record:
    return {name: [round(float(step[name]), 4) for step in steps] for name in STEP_METRICS}


def read_steps(run: Path) -> list[Record]:
    with (run / "progress.csv").open(newline="") as file:
        return [row for row in csv.DictReader(file) if row["reward"]]


def warm_steps(trl_result: Record) -> list[Record]:
    """Omits the first step, and any that triggered a compilation."""
    return [step for before, step in pairwise(trl_result["steps"]) if step["graphs"] == before["graphs"]]


def mean_seconds(trl_result: Record) -> float:
    return float(mean([step["seconds"] for step in warm_steps(trl_result)] or [math.inf]))


class Benchmark(Runs):
    def __init__(self, args: argparse.Namespace) -> None:
        super().__init__(args)
        sys.path.append(str(ROOT / "bench/peers"))
        import tuned

        original = dict(os.environ)
        tuned.tune(keep=True)
        self.tuned_environment = INDUCTOR_ENVIRONMENT | dict(os.environ)
        os.environ.clear()
        os.environ.update(original)

    def train_trl(
        self,
        run: Path,
        config: Record,
        threads: int,
        micro_batch: int,
        export: bool = False,
        keep_heap: bool = True,
        compiled: bool = False,
    ) -> Record:
        """Returns the result in the directory run, and trains if it has none. keep_heap trades memory for speed."""
        if not (run / "result.json").exists():
            run.mkdir(exist_ok=True)
            options = {"per_device_train_batch_size": micro_batch} | self.args.trl
            job = {"config": config, "threads": threads, "options": options, "export": export, "compiled": compiled}
            (run / "job.json").write_text(json.dumps(job))
            environment = self.tuned_environment | ({} if keep_heap else {"GLIBC_TUNABLES": ""})
            with (run / "log").open("w") as log:
                if subprocess.call([sys.executable, grpo_peer.__file__, run], env=environment, stdout=log, stderr=log):
                    sys.exit((run / "log").read_text())
        result: Record = json.loads((run / "result.json").read_text())
        return result

    def score(self, model: Path | str) -> Record:
        path = self.work / f"{digest(str(model))}.rewards"
        with self.scorer:
            if not path.exists():
                path.write_text(json.dumps(grpo_peer.held_out_rewards(str(model), example())))
        rewards: Record = json.loads(path.read_text())
        return rewards

    def quality(self, variant: str) -> Record:
        """Scores each trainer's export after the example's steps."""

        def measure(trainer: str, seed: int) -> Record:
            config = without_evaluation(example(variant, seed))
            if trainer == "trl":
                run = self.work / f"trl-{digest(config)}"
                steps = self.train_trl(run, config, threads=1, micro_batch=QUALITY_MICRO_BATCH, export=True)["steps"]
            else:
                run = self.train(config)
                steps = read_steps(run)
            return {"seed": seed, "held_out": self.score(run / "model"), "steps": step_metrics(steps)}

        jobs = {name: [self.pool.submit(measure, name, seed) for seed in self.args.seeds] for name in self.args.trainers}
        runs = {name: [job.result() for job in jobs[name]] for name in jobs}
        means = {name: mean(run["held_out"]["reward"] for run in runs[name]) for name in runs}
        before = self.score(example()["model"])
        return {"summary": {"before": before["reward"]} | means, "before": before, "runs": runs, "config": example(variant)}

    def init_config(self, variant: str) -> Record:
        """Returns the config of gofsdp init, which gets only the model, the training rows and the rewards."""
        task = example()
        flags = [f"--reward={spec}" for spec in task["train"]["grpo"]["rewards"]] + ["--lora"] * (variant == "lora")
        config: Record = self.init(task["model"], grpo_peer.read_rows(task["data"]["path"][0]), *flags)
        return config

    def from_init(self, variant: str) -> Record:
        """Scores the export of init's config."""
        config = self.init_config(variant)
        run = self.train(config)
        summary = {"before": self.score(config["model"]), "after": self.score(run / "model")}
        return {"summary": summary, "run": describe(run, config), "steps": step_metrics(read_steps(run))}

    def speed(self, variant: str) -> Record:
        """Times the first steps of init's config after a warm-up step, and measures peak RSS."""
        config = without_evaluation(self.init_config(variant))
        config = with_training(config, steps=1 + self.args.steps, eval_every=0, export_best=False)
        with tempfile.TemporaryDirectory() as directory:
            work, threads = Path(directory), self.args.threads
            place = {
                "run": {"storage_path": directory, "name": "run", "checkpoint": {"every": "off"}},
                "scaling": config["scaling"] | {"device": "cpu", "threads": threads},
            }
            (work / "run.yaml").write_text(yaml.safe_dump(config | place))
            call([self.args.gofsdp, "train", work / "run.yaml"])
            record, ours = json.loads((work / "run/run.json").read_text()), read_steps(work / "run")[1:]
            trials = {n: self.train_trl(work / f"trl-{n}", config, threads, n) for n in self.args.micro_batches}
            seconds = {n: mean_seconds(trials[n]) for n in trials}
            best = min(seconds, key=seconds.__getitem__)
            compiled = self.train_trl(work / "compiled", config, threads, best, compiled=True)
            fast, short = min(trials[best], compiled, key=mean_seconds), with_training(config, steps=MEMORY_STEPS)
            small = self.train_trl(work / "small", short, threads, best, keep_heap=False)
        steps = {"gofsdp": step_metrics(ours), "trl": step_metrics(warm_steps(fast))}
        steps["gofsdp"]["seconds"] = [float(step["step_time"]) for step in ours]
        steps["trl"]["seconds"] = [step["seconds"] for step in warm_steps(fast)]
        peaks = {
            "gofsdp": record["figures"]["peak_memory_bytes"],
            "trl": fast["peak_memory_bytes"],
            "trl_default_allocator": small["peak_memory_bytes"],
        }
        summary = {
            "speed_ratio": ratio(steps["trl"]["seconds"], steps["gofsdp"]["seconds"], 1)["ratio"],
            "memory_ratio": peaks["gofsdp"] / min(peaks["trl"], peaks["trl_default_allocator"]),
            "steps_per_second": {name: 1 / mean(steps[name]["seconds"]) for name in steps},
            "trl_seconds_by_micro_batch": seconds,
            "trl_seconds_compiled": mean_seconds(compiled),
            "peak_memory_bytes": peaks,
            "tied_groups": {name: mean(steps[name]["frac_reward_zero_std"]) for name in steps},
            "mean_length": {name: mean(steps[name]["completions/mean_length"]) for name in steps},
        }
        hardware = {"cpu": record["host"]["cpu"], "isa": record["isa"], "threads": threads}
        return {"summary": summary, "steps": steps, "trl_options": fast["options"], "hardware": hardware}


PARTS = {"speed": Benchmark.speed, "quality": Benchmark.quality, "init": Benchmark.from_init}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="comparisons to run")
    add("--variants", nargs="+", choices=VARIANTS, default=list(VARIANTS), help="train adapters, or all weights")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--out", type=Path, default=ROOT / "bench/finetune/results", help="directory of the JSON results")
    add = parser.add_argument_group("speed").add_argument
    add("--steps", type=int, default=4, help="timed steps")
    add("--threads", type=int, default=os.cpu_count(), help="of each trainer")
    add("--micro-batches", type=int, nargs="+", default=[16, 8], help="sizes to try for TRL, in completions")
    add("--trl", type=json.loads, default={}, metavar="JSON", help="arguments of GRPOConfig to override")
    add = parser.add_argument_group("quality and init").add_argument
    add("--seeds", type=int, nargs="+", default=[0, 1, 2], help="of the data order, the sampling and the adapters")
    add("--trainers", nargs="+", choices=["gofsdp", "trl"], default=["gofsdp", "trl"], help="trainers to score")
    add("--jobs", type=int, default=2, help="runs at a time; each takes one core and up to 6 GB")
    add("--work", type=Path, default=ROOT / ".cache/grpo", help="keeps finished runs; delete it to start again")
    return parser.parse_args()


def main() -> None:
    args = parse_arguments()
    benchmark = Benchmark(args)
    args.out.mkdir(parents=True, exist_ok=True)
    header = {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "gofsdp": call([args.gofsdp, "version"]).splitlines()[0],
        "versions": {name: metadata.version(name) for name in ("torch", "transformers", "peft", "trl")},
    }
    for part in args.parts:
        for variant in args.variants:
            result, path = PARTS[part](benchmark, variant), args.out / f"grpo-{part}-{variant}.json"
            path.write_text(json.dumps(header | result, indent=1) + "\n")
            print(f"{part}, {variant}: {json.dumps(result['summary'])}\nwrote {path}", flush=True)


if __name__ == "__main__":
    main()
