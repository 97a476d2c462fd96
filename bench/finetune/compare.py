"""Compares gofsdp with its peers; by default it measures the table of the project's README. README.md describes the method."""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from importlib import metadata
from pathlib import Path

import accuracy
import epoch
import speed
from banking77 import Record
from harness import INDUCTOR_ENVIRONMENT, ROOT, Harness

DEFAULT_ROWS = ["lora-chats", "free-text", "free-text-int8", "tower", "fsdp2", "grpo", "generation", "generation-int8"]
MEANINGS = {
    "lora-memory": "the peak memory of full fine-tuning",
    "nf4": "the step time of LoRA",
    "dropout": "the step time of LoRA",
    "dpo-memory": "the peak memory of supervised fine-tuning",
    "recompute-half": "the speed with all blocks recomputed",
    "qwen35-memory": "PEFT's peak memory",
    "qwen35-memory-recompute": "PEFT's peak memory",
    "tower-memory": "PEFT's peak memory",
    "tower-memory-recompute": "PEFT's peak memory",
    "experts-memory": "PEFT's peak memory",
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("data", type=Path, help="directory with train.csv and test.csv")
    add("--rows", nargs="+", choices=speed.ROWS, default=DEFAULT_ROWS, help="speed and memory comparisons to run")
    add("--accuracy", nargs="+", choices=accuracy.VARIANTS, help="train these for one epoch, instead of --rows")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--baseline", type=Path, help="another gofsdp binary, for the row free-text")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="passed to gofsdp train")
    add("--out", type=Path, default=ROOT / "bench/finetune/results", help="directory of the JSON result")
    add("--train-rows", type=int, default=2688, help="rows of a fixed shuffle of the training set")
    add = parser.add_argument_group("speed").add_argument
    add("--rounds", type=int, default=3, help="alternations of the two sides")
    add("--steps", type=int, default=0, help="timed steps per round; 0 is each row's default")
    add("--micro-batches", type=int, default=0, help="of a PyTorch step to time; 0 times all")
    add("--compile", choices=["auto", "on", "off"], default="auto", help="torch.compile; auto tries both")
    add("--peers", nargs="+", choices=epoch.PEERS, help="of lora-chats and free-text, in place of each row's own")
    add("--gsm8k", type=Path, default=ROOT / ".cache/gsm8k", help="directory with GSM8K's train.jsonl and test.jsonl")
    add("--free-text-rows", type=int, default=64, help="training rows of free-text")
    add("--llama-cpp", type=Path, help="directory with llama.cpp's build and the GGUF files, for the generation rows")
    add("--long-tokens", type=int, default=4096, help="sequence length of the rows keep-attention and recompute-half")
    add("--task-model", type=Path, default=ROOT / ".cache/banking77-model", help="for the row task; trained if absent")
    add("--task-blocks", type=int, default=3, help="test rows of the row task, in units of the largest batch size")
    add("--batch-sizes", type=int, nargs="+", default=[32, 64, 128], help="to try in the row task")
    add = parser.add_argument_group("accuracy").add_argument
    add("--seeds", type=int, nargs="+", default=[0], help="of the data order")
    add("--test-rows", type=int, default=3080, help="score the first rows of a fixed shuffle of the test set")
    args = parser.parse_args()
    if not args.accuracy and {"generation", "generation-int8"} & set(args.rows) and not args.llama_cpp:
        parser.error("the generation rows need --llama-cpp, which make finetune-compare supplies")
    return args


def restart_with_tuned_libraries() -> None:
    """Restarts this process with the allocator and MKL settings of bench/peers. gofsdp does not inherit them."""
    sys.path.append(str(ROOT / "bench/peers"))
    import tuned

    marker = "GOFSDP_UNTUNED_ENVIRONMENT"
    if marker not in os.environ:
        os.environ[marker] = json.dumps({name: os.getenv(name, "") for name in ("LD_PRELOAD", "GLIBC_TUNABLES")})
        tuned.tune(keep=True)
        os.execv(sys.executable, [sys.executable, *sys.argv])
    os.environ.update(json.loads(os.environ.pop(marker)))
    os.environ.setdefault("HF_HUB_DISABLE_TELEMETRY", "1")
    os.environ.update(INDUCTOR_ENVIRONMENT | dict(os.environ))


def describe(name: str, row: Record) -> str:
    if "accuracy" in row:
        loss = f", held-out loss {row['held_out_loss']:.4f}," if "held_out_loss" in row else ""
        return f"{name}: {row['accuracy']:.1%} of {row['test_rows']}{loss} after {row['steps']} steps in {row['seconds']:.0f} s"
    ratio = f"{row['ratio']:.2f}" + (" ({:.2f} to {:.2f})".format(*row["range"]) if "range" in row else "")
    if "peer" in row:
        return f"{name}: {ratio} x {row['peer']}{epoch.describe_sides(row)}"
    if name in MEANINGS:
        return f"{name}: {ratio} x {MEANINGS[name]}"
    rates = row["examples_per_second"]
    return f"{name}: {ratio} x PyTorch ({rates['gofsdp']:.3g} against {rates['pytorch']:.3g} examples/s)"


def main() -> None:
    args = parse_arguments()
    restart_with_tuned_libraries()
    started = time.gmtime()
    path = args.out / time.strftime(f"{'accuracy' if args.accuracy else 'speed'}-%Y%m%d-%H%M%S.json", started)
    git = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    commit = subprocess.run(git, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip() or "unknown"
    rows: dict[str, Record] = {}
    with tempfile.TemporaryDirectory() as directory:
        harness = Harness(args, Path(directory))

        def report(name: str, row: Record) -> None:
            """Saves after every result, so that an interrupted run keeps what it has measured."""
            rows[name] = row
            print(describe(name, row), flush=True)
            libraries = [library for library in ("torch", "transformers", "peft", "trl") if library in sys.modules]
            result = {
                "command": ["compare.py", *(re.sub(r"(^|=)/.*/", r"\1", word.rstrip("/")) for word in sys.argv[1:])],
                "started": time.strftime("%Y-%m-%dT%H:%M:%SZ", started),
                "updated": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
                "commit": commit,
                **harness.environment,
                "versions": {"python": sys.version.split()[0], **{name: metadata.version(name) for name in libraries}},
                "rows": rows,
            }
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(json.dumps(result, indent=1) + "\n")

        if args.accuracy:
            for seed in args.seeds:
                for variant in args.accuracy:
                    report(f"{variant}, seed {seed}", accuracy.measure(harness, variant, seed))
        else:
            comparisons = speed.Speed(harness)
            for name in args.rows:
                report(name, speed.ROWS[name](comparisons))
    print(f"wrote {path}")


if __name__ == "__main__":
    main()
