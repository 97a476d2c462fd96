"""Compares generation with and without drafts. README.md describes the method."""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import banking77
from banking77 import Record
from generation import processor
from harness import ROOT, call

COPYING = ("summarize", "extract", "edit")  # the rows that use the larger model
ROWS = (*COPYING, "open", "batch-32", "grpo")
ARTICLE_WORDS = 120
MODES = ("off", "auto")


def read_prompts(cache: Path) -> dict[str, list[str]]:
    """Returns the first prompts of each kind in the files that the Makefile downloads."""

    def questions(name: str, *categories: str) -> list[str]:
        rows = [json.loads(line) for line in (cache / name).read_text().splitlines()]
        return [row["turns"][0] for row in rows if row["category"] in categories]

    articles = questions("spec_bench.jsonl", "summarization")[:10]
    extraction = questions("mt_bench.jsonl", "extraction")
    code = json.loads((cache / "code_alpaca_2k.json").read_text())
    edits = [row for row in code if re.match("(Edit|Modify|Fix|Refactor|Rewrite|Update) ", row["instruction"])]
    return {
        "summarize": [" ".join(text.split()[:ARTICLE_WORDS]) for text in articles],
        "extract": [text if "JSON" in text else text + "\nAnswer in JSON instead." for text in extraction],
        "edit": [f"{row['instruction']}\n\n{row['input']}" for row in edits if len(row["input"]) >= 100][:10],
        "open": questions("mt_bench.jsonl", "humanities"),
        "batch-32": questions("mt_bench.jsonl", "writing", "roleplay", "stem", "humanities")[:32],
    }


def run_together(commands: list[list[str]], work: Path) -> tuple[list[float], list[str]]:
    """Returns the CPU-seconds and the outputs of commands that run at once, and so under the same load."""
    processes = []
    for number, command in enumerate(commands):
        with (work / f"{number}.out").open("w") as out, (work / f"{number}.err").open("w") as err:
            processes.append(subprocess.Popen(command, stdout=out, stderr=err, cwd=ROOT))
    results = [os.wait4(process.pid, 0) for process in processes]
    for number, (_, status, _) in enumerate(results):
        if status:
            sys.exit((work / f"{number}.err").read_text())
    seconds = [usage.ru_utime + usage.ru_stime for _, _, usage in results]
    return seconds, [(work / f"{number}.out").read_text() for number in range(len(commands))]


def compare_generation(args: argparse.Namespace, name: str, work: Path) -> Record:
    prompts = read_prompts(args.cache)[name]
    rows = banking77.write(work / f"{name}.jsonl", [{"prompt": prompt} for prompt in prompts])
    model = args.cache / ("smollm2-360m" if name in COPYING else "smollm2")
    command = [args.gofsdp, "generate", str(model), f"--input={rows}", "--chat", "--temperature=0", "--device=cpu"]
    command += ["--threads=1", f"--batch={32 if name == 'batch-32' else 1}"]
    variants = [[f"--tokens={args.tokens}", f"--set=scaling.speculation={mode}"] for mode in MODES]
    variants.append(["--tokens=1", "--set=scaling.speculation=off"])
    (off, auto, start), outputs = run_together([command + flags for flags in variants], work)
    if outputs[0] != outputs[1]:
        sys.exit(f"{name}: drafts have changed a reply or its log-probability")
    return {
        "prompts": len(prompts),
        "tokens": sum(json.loads(line)["tokens"] for line in outputs[0].splitlines()),
        "cpu_seconds": {"off": off, "auto": auto, "loading_and_prefill": start},
        "decoding_ratio": (off - start) / (auto - start),
        "ratio": off / auto,
    }


def compare_grpo(args: argparse.Namespace, work: Path) -> Record:
    rows = ROOT / "examples/grpo/train.jsonl"  # its replies end one by one, which leaves rows for drafts
    grpo = {"rewards": ["bench/finetune/grpo_stories.py:variety"], "prompts_per_step": 2, "max_completion_length": args.tokens}
    config = {
        "model": str(args.cache / "smollm2"),
        "data": {"path": [str(rows)], "holdout": 0, "sequence_length": 128 + 8 * args.tokens, "cache_dir": str(work)},
        "train": {"objective": "grpo", "grpo": grpo, "lora": {"rank": 16, "merge": False}, "steps": 2, "warmup": 0},
        "scaling": {"device": "cpu", "threads": 1},
        "run": {"storage_path": str(work), "checkpoint": {"every": "off"}},
    }
    (work / "run.yaml").write_text(json.dumps(config))
    command = [args.gofsdp, "train", str(work / "run.yaml")]
    commands = [[*command, f"--set=scaling.speculation={mode}", f"--set=run.name={mode}"] for mode in MODES]
    (off, auto), _ = run_together(commands, work)
    if len({(work / mode / "adapter/adapter_model.safetensors").read_bytes() for mode in MODES}) > 1:
        sys.exit("grpo: drafts have changed the adapter")
    drafts = json.loads((work / "auto/run.json").read_text())["drafts"]
    return {"cpu_seconds": {"off": off, "auto": auto}, "drafts": drafts, "ratio": off / auto}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS)
    parser.add_argument("--tokens", type=int, default=48, help="the limit of a reply")
    parser.add_argument("--cache", type=Path, default=ROOT / ".cache", help="the directory with the models and prompts")
    parser.add_argument("--gofsdp", default=str(ROOT / "bin/gofsdp"))
    parser.add_argument("--out", type=Path, default=ROOT / "bench/finetune/results/drafts.json", help="keeps its other rows")
    args = parser.parse_args()
    results = json.loads(args.out.read_text()) if args.out.exists() else {}
    header = {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "gofsdp": call([args.gofsdp, "version"]).splitlines()[0],
        "cpu": processor(),
        "max_tokens": args.tokens,
    }
    for name in args.rows:
        with tempfile.TemporaryDirectory() as work:
            row = compare_grpo(args, Path(work)) if name == "grpo" else compare_generation(args, name, Path(work))
        print(f"{name}: {json.dumps(row)}", flush=True)
        results[name] = header | row
        args.out.write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
