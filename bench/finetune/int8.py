"""Compares LoRA on an int8 base with the same job on an f32 base. README.md describes the method."""

import argparse
import json
import os
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import mean

import banking77
import grpo
import grpo_stories
import scoring
import yaml
from banking77 import Record
from generation import processor
from harness import ROOT, ratio
from quality import INSTRUCT, LARGE, describe, label_rows, with_training
from timeslice import PausedRun, gofsdp_train, time_rounds

BASES = ("full", "int8")
JOBS = {"10-intents": (10, 300), "77-intents": (77, 1000)}  # numbers of intents and of training chats
REPLY_TOKENS = 192


def variant(config: Record, base: str, seed: int) -> Record:
    config = with_training(config, seed=seed, lora=config["train"]["lora"] | {"base": base})
    return config | {"data": config["data"] | {"seed": seed}}


def first_steps(config: Record, steps: int) -> Record:
    """Shortens a run, and turns off all evaluation but the final held-out loss, which is not timed."""
    short: Record = with_training(config, steps=steps, eval_first=False, eval_every=0, patience=0, export_best=False)
    return short


class Benchmark(grpo.Benchmark):
    def job(self, name: str, model: str = INSTRUCT) -> tuple[Record, list[Record]]:
        """Returns init's config and the test chats. Samples and the task are off; they do not change the weights."""
        intents, count = JOBS[name]
        splits = [banking77.read(self.args.data / f"{split}.csv") for split in ("train", "test")]
        train, test = (banking77.convert(rows, "chats", rows) for rows in label_rows(*splits, intents))
        return with_training(self.init(model, train[:count], "--lora"), sample={}, task={}), test[: self.args.test_rows]

    def accuracy(self, job: str) -> Record:
        """Scores each base's adapters in PEFT, on the original weights."""
        config, test = self.job(job)

        def measure(base: str, seed: int) -> Record:
            run = self.train(variant(config, base, seed))
            accuracy = self.in_transformers(scoring.exact_match, run / "adapter", test)
            facts = {key: value for key, value in describe(run, config).items() if key != "config"}
            return {"seed": seed, "accuracy": accuracy} | facts

        pending = {(base, seed): self.pool.submit(measure, base, seed) for seed in self.args.seeds for base in BASES}
        runs = {base: [pending[base, seed].result() for seed in self.args.seeds] for base in BASES}
        summary = {base: mean(run["accuracy"] for run in runs[base]) for base in BASES}
        return {"summary": summary, "test_rows": len(test), "runs": runs, "train": config["train"]}

    def alternate(self, config: Record, steps: int) -> Record:
        """Times rounds of that many steps, in which a run of each base takes turns on the CPU."""
        args, runs = self.args, {}
        settings = ["scaling.device=cpu", f"scaling.threads={args.threads}", "run.checkpoint.every=off"]
        with ExitStack() as cleanup:
            for base in BASES:
                path = self.work / f"{base}.yaml"
                path.write_text(yaml.safe_dump(variant(first_steps(config, 2 + args.rounds * steps), base, 0)))
                runs[base] = PausedRun(gofsdp_train(args.gofsdp, [str(path), *(f"--set={s}" for s in settings)]), self.work, cleanup)
            seconds = time_rounds(runs, args.rounds, steps)
            tokens = {base: float(runs[base].finished_steps()[-1]["tokens"]) for base in BASES}
        means = {"step_seconds": {base: mean(seconds[base]) / steps for base in BASES}, "tokens": tokens}
        return {
            "summary": ratio(seconds["full"], seconds["int8"], args.rounds) | means,
            "round_seconds": seconds,
            "steps_per_round": steps,
            "hardware": {"cpu": processor(), "threads": args.threads},
        }

    def step(self, job: str) -> Record:
        return self.alternate(self.job(job)[0], self.args.steps)

    def memory(self, job: str) -> Record:
        """Compares the peak RSS of short runs with SmolLM2-1.7B, from loading through the export."""
        config, peaks = first_steps(self.job(job, LARGE)[0], grpo.MEMORY_STEPS), {}
        for base in BASES:
            with tempfile.TemporaryDirectory() as work:
                record = self.train_timed(Path(work) / "run", variant(config, base, 0))
            peaks[base] = record["figures"]["peak_memory_bytes"]
        return {"summary": {"ratio": peaks["int8"] / peaks["full"], "peak_memory_bytes": peaks}}

    def grpo_step(self, _: str) -> Record:
        """Times grpo.py's job with long replies, at a learning rate that leaves their lengths as they are."""
        config = with_training(grpo.stories_config("lora", REPLY_TOKENS), lr=1e-8)
        config["data"]["path"] = [str(banking77.write(self.work / "stories.jsonl", grpo_stories.rows()))]
        return self.alternate(config, 1)


PARTS = {"accuracy": Benchmark.accuracy, "step": Benchmark.step, "memory": Benchmark.memory, "grpo": Benchmark.grpo_step}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("data", type=Path, help="directory with BANKING77's train.csv and test.csv")
    add("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="comparisons to run")
    add("--job", choices=JOBS, default="10-intents", help="the BANKING77 rows of accuracy, step and memory")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--out", type=Path, default=ROOT / "bench/finetune/results", help="directory of the JSON results")
    add = parser.add_argument_group("step, memory and grpo").add_argument
    add("--rounds", type=int, default=5, help="of step and grpo")
    add("--steps", type=int, default=20, help="timed steps per round of step")
    add("--threads", type=int, default=os.cpu_count(), help="of each run")
    add = parser.add_argument_group("accuracy").add_argument
    add("--seeds", type=int, nargs="+", default=[0, 1, 2], help="of the data order and the adapters")
    add("--test-rows", type=int, default=1000, help="the most test chats to score")
    add("--jobs", type=int, default=2, help="runs at a time; each takes one core")
    add("--work", type=Path, default=ROOT / ".cache/int8", help="keeps finished runs; delete it to start again")
    return parser.parse_args()


def main() -> None:
    args = parse_arguments()
    benchmark, header = Benchmark(args), grpo.describe_software(args.gofsdp)
    args.out.mkdir(parents=True, exist_ok=True)
    for part in args.parts:
        result = PARTS[part](benchmark, args.job)
        path = args.out / ("int8-grpo.json" if part == "grpo" else f"int8-{part}-{args.job}.json")
        path.write_text(json.dumps(header | result, indent=1) + "\n")
        print(f"{part}: {json.dumps(result['summary'])}\nwrote {path}", flush=True)


if __name__ == "__main__":
    main()
