"""Compares GRPO in gofsdp and TRL on the task of examples/grpo.yaml and on long replies. README.md describes the method."""

import argparse
import csv
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import metadata
from itertools import pairwise
from pathlib import Path
from statistics import mean

import banking77
import grpo_peer
import grpo_stories
import yaml
from banking77 import Record
from harness import ROOT, call, ratio, tuned_environment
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


def stories_config(variant: str, reply_tokens: int) -> Record:
    """Returns the config for grpo_stories.rows."""
    config = without_evaluation(example(variant))
    rewards = {"rewards": ["bench/finetune/grpo_stories.py:variety"], "reward_weights": [1]}
    config["train"]["grpo"] |= {"max_completion_length": reply_tokens} | rewards
    config["data"]["sequence_length"] = 128 + config["train"]["grpo"]["num_generations"] * reply_tokens
    return config


def step_metrics(steps: list[Record], others: tuple[str, ...] = ()) -> Record:
    return {name: [round(float(step[name]), 4) for step in steps] for name in STEP_METRICS + others}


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
        self.tuned_environment = tuned_environment()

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

    @contextmanager
    def paused_trl(self, run: Path, job: Record) -> Iterator[Callable[[], Record]]:
        """Starts TRL and warms it up. Yields a function that runs one step, or several if they trigger a compilation."""
        run.mkdir()
        (run / "job.json").write_text(json.dumps(job | {"export": False, "paused": True}))
        with (run / "log").open("w") as log:
            process = subprocess.Popen([sys.executable, grpo_peer.__file__, run], env=self.tuned_environment, stdout=log, stderr=log)

        def await_pause() -> list[Record]:
            if not os.WIFSTOPPED(os.waitpid(process.pid, os.WUNTRACED)[1]):
                sys.exit((run / "log").read_text())
            steps: list[Record] = json.loads((run / "steps.json").read_text())
            return steps

        def step() -> Record:
            while True:
                process.send_signal(signal.SIGCONT)
                *_, before, last = await_pause()
                if last["graphs"] == before["graphs"]:
                    return last

        try:
            await_pause()
            yield step
        finally:
            process.kill()
            process.wait()

    def train_timed(self, run: Path, config: Record) -> Record:
        """Trains with the threads of the speed comparisons and without checkpoints, and returns run.json."""
        place = {
            "run": {"storage_path": str(run.parent), "name": run.name, "checkpoint": {"every": "off"}},
            "scaling": config.get("scaling", {}) | {"device": "cpu", "threads": self.args.threads},
        }
        run.with_suffix(".yaml").write_text(yaml.safe_dump(config | place))
        call([self.args.gofsdp, "train", run.with_suffix(".yaml")])
        record: Record = json.loads((run / "run.json").read_text())
        return record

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

    def long_replies(self, variant: str) -> Record:
        """Times one step of each trainer in every round. gofsdp's is the first of a new process, so it has no warm-up."""
        args, config = self.args, stories_config(variant, self.args.reply_tokens)
        options = {"per_device_train_batch_size": args.micro_batches[0]} | args.trl
        return self.alternate_steps(config, grpo_stories.rows(), options, compiled=not args.eager)

    def alternate_steps(self, config: Record, rows: list[Record], options: Record, compiled: bool, metrics: tuple[str, ...] = ()) -> Record:
        """Times the trainers in turns. options are arguments of GRPOConfig, and metrics are recorded besides STEP_METRICS."""
        args = self.args
        # At this rate TRL's weights hardly move, so that all rounds sample from the same distribution.
        config = with_training(config, lr=1e-8, steps=2 * args.rounds + 2)
        rounds: dict[str, list[Record]] = {"gofsdp": [], "trl": []}
        with tempfile.TemporaryDirectory() as directory:
            work = Path(directory)
            config["data"]["path"] = [str(banking77.write(work / "rows.jsonl", rows))]
            job = {"config": config, "threads": args.threads, "options": options, "compiled": compiled}
            with self.paused_trl(work / "trl", job) as trl_step:
                for seed in range(args.rounds):
                    run, data = work / f"run-{seed}", config["data"] | {"seed": seed}
                    record = self.train_timed(run, with_training(config, steps=1, seed=seed) | {"data": data})
                    [ours] = read_steps(run)
                    shutil.rmtree(run)
                    rounds["gofsdp"].append(ours | {"seconds": ours["step_time"]})
                    rounds["trl"].append(trl_step())
                    print(f"round {seed + 1}:", {name: round(float(rounds[name][-1]["seconds"]), 1) for name in rounds}, flush=True)
        steps = {name: step_metrics(rounds[name], metrics) | {"seconds": [float(s["seconds"]) for s in rounds[name]]} for name in rounds}
        steps["gofsdp"]["generation_seconds"] = [float(step["generation_time"]) for step in rounds["gofsdp"]]
        summary = ratio(steps["trl"]["seconds"], steps["gofsdp"]["seconds"], args.rounds) | {
            "seconds": {name: mean(steps[name]["seconds"]) for name in steps},
            "mean_length": {name: mean(steps[name]["completions/mean_length"]) for name in steps},
            "tied_groups": {name: mean(steps[name]["frac_reward_zero_std"]) for name in steps},
            "prompt_tokens": record["data"]["tokens"] / record["data"]["documents"],
        }
        hardware = {"cpu": record["host"]["cpu"], "isa": record["isa"], "threads": args.threads}
        trl = {"trl_options": grpo_peer.TUNED | options, "trl_compiled": compiled}
        return {"summary": summary, "steps": steps, "grpo": config["train"]["grpo"], "hardware": hardware} | trl

    def speed(self, variant: str) -> Record:
        """Times the first steps of init's config after a warm-up step, and measures peak RSS."""
        config = without_evaluation(self.init_config(variant))
        config = with_training(config, steps=1 + self.args.steps, eval_every=0, export_best=False)
        with tempfile.TemporaryDirectory() as directory:
            work, threads = Path(directory), self.args.threads
            record, ours = self.train_timed(work / "run", config), read_steps(work / "run")[1:]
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


PARTS = {
    "long": Benchmark.long_replies,
    "speed": Benchmark.speed,
    "quality": Benchmark.quality,
    "init": Benchmark.from_init,
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="comparisons to run")
    add("--variants", nargs="+", choices=VARIANTS, default=list(VARIANTS), help="train adapters, or all weights")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--out", type=Path, default=ROOT / "bench/finetune/results", help="directory of the JSON results")
    add = parser.add_argument_group("long and speed").add_argument
    add("--steps", type=int, default=4, help="timed steps of speed")
    add("--rounds", type=int, default=5, help="of long")
    add("--reply-tokens", type=int, default=192, help="the length limit of long")
    add("--eager", action="store_true", help="long runs TRL without torch.compile")
    add("--threads", type=int, default=os.cpu_count(), help="of each trainer")
    add("--micro-batches", type=int, nargs="+", default=[16, 8], help="sizes to try for TRL, in completions; long uses the first")
    add("--trl", type=json.loads, default={}, metavar="JSON", help="arguments of GRPOConfig to override")
    add = parser.add_argument_group("quality and init").add_argument
    add("--seeds", type=int, nargs="+", default=[0, 1, 2], help="of the data order, the sampling and the adapters")
    add("--trainers", nargs="+", choices=["gofsdp", "trl"], default=["gofsdp", "trl"], help="trainers to score")
    add("--jobs", type=int, default=2, help="runs at a time; each takes one core and up to 6 GB")
    add("--work", type=Path, default=ROOT / ".cache/grpo", help="keeps finished runs; delete it to start again")
    return parser.parse_args()


def describe_software(gofsdp: Path) -> Record:
    return {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "gofsdp": call([gofsdp, "version"]).splitlines()[0],
        "versions": {name: metadata.version(name) for name in ("torch", "transformers", "peft", "trl")},
    }


def main() -> None:
    args = parse_arguments()
    benchmark, header = Benchmark(args), describe_software(args.gofsdp)
    args.out.mkdir(parents=True, exist_ok=True)
    for part in args.parts:
        for variant in args.variants:
            result, path = PARTS[part](benchmark, variant), args.out / f"grpo-{part}-{variant}.json"
            path.write_text(json.dumps(header | result, indent=1) + "\n")
            print(f"{part}, {variant}: {json.dumps(result['summary'])}\nwrote {path}", flush=True)


if __name__ == "__main__":
    main()
