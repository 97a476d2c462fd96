"""Scores the files that gofsdp exports with the settings of `gofsdp init`. README.md describes the method."""

import argparse
import hashlib
import json
import os
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from importlib import metadata
from pathlib import Path
from typing import Any

import banking77
import scoring
import yaml
from banking77 import Record
from harness import ROOT, call

BASE, INSTRUCT = "HuggingFaceTB/SmolLM2-135M", "HuggingFaceTB/SmolLM2-135M-Instruct"
INSTRUCTION_ROWS, INSTRUCTION_TEST_ROWS = 150, 100
CHAT_ROWS = 1000
PAIR_BYTES, TEST_PAIRS = 300_000, 100  # the bytes are data.max_bytes of examples/dpo.yaml
EVALUATION_KEYS = ("eval_first", "eval_every", "export_best", "patience")

# A row submits its runs, and returns a function that waits for them and summarizes them.
Summary = Callable[[], Record]


class Quality:
    """Runs single-threaded jobs side by side. Finished runs and scores are kept in args.work, and not repeated."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.work: Path = args.work.resolve()
        self.work.mkdir(parents=True, exist_ok=True)
        self.pool = ThreadPoolExecutor(args.jobs)
        self.train_rows = banking77.read(args.data / "train.csv")
        self.test_rows = banking77.read(args.data / "test.csv")
        self.scorer = threading.Lock()  # transformers does not load models safely from several threads

    def init(self, model: str, rows: list[Record], *flags: str) -> Record:
        """Returns the config that gofsdp init writes for the rows."""
        data = banking77.write(self.work / f"{digest(rows)}.jsonl", rows)
        path = self.work / "init.yaml"
        call([self.args.gofsdp, "init", path, "--force", f"--model={model}", f"--data={data}", *flags])
        config: Record = yaml.safe_load(path.read_text())
        config["train"].pop("sample", None)  # the report's samples take time, and do not change the weights
        return config

    def train(self, config: Record) -> Path:
        """Returns the run directory of a config. An interrupted run resumes."""
        name = digest(config)
        path, run = self.work / f"{name}.yaml", self.work / name
        if not (run / "finished").exists():
            path.write_text(yaml.safe_dump(config))
            place = {"run.storage_path": self.work, "run.name": name, "scaling.device": "cpu"}
            flags = [f"--set={key}={value}" for key, value in place.items()]
            output = call([self.args.gofsdp, "train", path, *flags, "--set=scaling.threads=1"])
            (run / "finished").write_text(output)
        return run

    def export(self, source: Path, out: Path, *flags: str) -> Path:
        if not out.exists():
            call([self.args.gofsdp, "checkpoint", "export", source, out, *flags])
        return out

    def in_transformers(
        self, score: Callable[[str, list[Record]], float], model: Path | str, rows: list[Record]
    ) -> float:
        def compute() -> float:
            with self.scorer:
                return score(str(model), rows)

        return self.cached([score.__name__, str(model), rows], compute)

    def cached(self, key: object, compute: Callable[[], float]) -> float:
        path = self.work / f"{digest(key)}.score"
        if not path.exists():
            path.write_text(repr(compute()))
        return float(path.read_text())

    def epochs(self) -> Summary:
        """Compares the loss of init's export with that of the last step of 1, 2 and 3 epochs."""
        rows = json.loads(self.args.instructions.read_text(encoding="utf-8"))
        rows = list({(row["instruction"], row["input"]): row for row in rows}.values())
        train, test = rows[:INSTRUCTION_ROWS], [as_chat(row) for row in rows[-INSTRUCTION_TEST_ROWS:]]
        config = self.init(BASE, train)
        others = {n: self.init(BASE, train, f"--set=train.epochs={n}") for n in (3, 2, 1)}

        def exported() -> Record:
            run = self.train(config)
            return describe(run, config) | {"loss": self.in_transformers(scoring.reply_loss, run / "model", test)}

        def last_step(other: Record) -> float:
            if other == config:
                ours.result()
            else:  # evaluations take time, and do not change the weights
                other = other | {"train": {k: v for k, v in other["train"].items() if k not in EVALUATION_KEYS}}
            run = self.train(other)
            model = run / "model"
            if (record := describe(run, other))["exported_step"] != record["steps"]:
                model = self.export(max(run.glob("checkpoint_*")), run / "last-step", "--precision=bf16")
            return self.in_transformers(scoring.reply_loss, model, test)

        ours = self.pool.submit(exported)
        losses = {n: self.pool.submit(last_step, others[n]) for n in (2, 1, 3)}

        def summary() -> Record:
            record, by_epochs = ours.result(), {n: losses[n].result() for n in (1, 2, 3)}
            return record | {"loss_by_epochs": by_epochs, "above_best": record["loss"] - min(by_epochs.values())}

        return summary

    def rates(self, *flags: str) -> Summary:
        """Compares the accuracy at init's learning rate with that at other multiples of it."""
        train, test = (
            banking77.convert(rows[:CHAT_ROWS], "chats", self.train_rows) for rows in (self.train_rows, self.test_rows)
        )
        task = banking77.write(self.work / f"{digest(test)}.jsonl", test)
        config = self.init(INSTRUCT, train, *flags)

        def accuracy(factor: float) -> float:
            lr = float(f"{config['train']['lr'] * factor:.3g}")
            model = self.train(config | {"train": config["train"] | {"lr": lr}}) / "model"
            command = [
                self.args.gofsdp,
                "eval",
                model,
                task,
                "--task",
                "--json",
                "--device=cpu",
                "--threads=1",
                "--batch=64",
            ]
            return self.cached(
                ["accuracy", str(model), test],
                lambda: (
                    json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["score"]["correct"]
                    / len(test)
                ),
            )

        runs: dict[float, Future[float]] = {factor: self.pool.submit(accuracy, factor) for factor in self.args.factors}

        def summary() -> Record:
            by_factor = {f"{factor:.2g}": run.result() for factor, run in runs.items()}
            ours = by_factor["1"]
            result = {"accuracy": ours, "accuracy_by_factor": by_factor, "below_best": max(by_factor.values()) - ours}
            return describe(self.train(config), config) | result

        return summary

    def rounding(self, *flags: str) -> Summary:
        """Compares DPO's gain on unseen pairs in bf16 files with that in an f32 file of the same step."""
        train, size = [], 0
        for pair in banking77.convert(self.train_rows, "preferences", self.train_rows):
            if (size := size + len(json.dumps(pair)) + 1) > PAIR_BYTES:
                break
            train.append(pair)
        test = banking77.convert(self.test_rows[:TEST_PAIRS], "preferences", self.train_rows)
        config = self.init(INSTRUCT, train, *flags)

        def measure() -> Record:
            run = self.train(config)
            models: dict[str, Path | str] = {
                "initial": INSTRUCT,
                "f32": self.export(run, run / "f32", "--precision=f32"),
                "bf16": run / "model",
                "bf16_nearest": self.export(run, run / "nearest", "--precision=bf16", "--rounding=nearest"),
            }
            margins = {name: self.in_transformers(scoring.pair_margin, model, test) for name, model in models.items()}
            gains = {name: margin - margins["initial"] for name, margin in margins.items()}
            kept = {"kept": gains["bf16"] / gains["f32"], "kept_by_nearest": gains["bf16_nearest"] / gains["f32"]}
            return describe(run, config) | {"margins": margins} | kept

        return self.pool.submit(measure).result


ROWS: dict[str, Callable[[Quality], Summary]] = {
    "rates": Quality.rates,
    "rates-lora": lambda quality: quality.rates("--lora"),
    "epochs": Quality.epochs,
    "rounding": Quality.rounding,
    "rounding-lora": lambda quality: quality.rounding("--lora"),
}


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:12]


def as_chat(row: Record) -> Record:
    """Returns an Alpaca row as the chat that gofsdp trains on."""
    question = "\n\n".join(filter(None, (row["instruction"], row["input"])))
    return {"messages": [{"role": "user", "content": question}, {"role": "assistant", "content": row["output"]}]}


def describe(run: Path, config: Record) -> Record:
    record = json.loads((run / "run.json").read_text())
    settings = config | {"data": {key: value for key, value in config["data"].items() if key != "path"}}
    return {"config": settings, "steps": record["figures"]["steps"], "exported_step": record["exported_step"]}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("data", type=Path, help="directory with BANKING77's train.csv and test.csv")
    add("instructions", type=Path, help="JSON array of at least 250 Alpaca rows")
    add("--rows", nargs="+", choices=ROWS, default=list(ROWS), help="comparisons to run")
    add("--factors", nargs="+", type=float, default=[1, 3, 1 / 3], help="multiples of the learning rate, including 1")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--jobs", type=int, default=os.cpu_count(), help="runs at a time; each takes one core and 4 GB")
    add("--work", type=Path, default=ROOT / ".cache/quality", help="keeps finished runs; delete it to start again")
    add("--out", type=Path, default=ROOT / "bench/finetune/results/quality.json", help="the JSON result")
    return parser.parse_args()


def main() -> None:
    args = parse_arguments()
    quality = Quality(args)
    summaries = {name: ROWS[name](quality) for name in args.rows}
    result: dict[str, Any] = {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "versions": {name: metadata.version(name) for name in ("torch", "transformers")},
        "rows": {},
    }
    for name, summary in summaries.items():
        row = result["rows"][name] = summary()
        print(name, json.dumps({key: value for key, value in row.items() if key != "config"}), flush=True)
    args.out.write_text(json.dumps(result, indent=1) + "\n")
    print(f"wrote {args.out}")


if __name__ == "__main__":
    main()
