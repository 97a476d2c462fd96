"""Measures what a fine-tune forgets, with and without replay, and whether the run warns of it.

Each run has init's settings. ROWS and TEST are chats whose answers are labels. Results are printed as JSON Lines,
and kept in the working directory, so a second call continues the first.
"""

import argparse
import json
import re
import resource
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

QUESTIONS = [line.split("\t") for line in (Path(__file__).parent / "general-questions.tsv").read_text().splitlines()]
SMALL = "HuggingFaceTB/SmolLM2-135M-Instruct"
ONE_EPOCH = ("--set", "train.epochs=1")
THINKING_PROMPTS = 10


@dataclass
class Case:
    model: str
    flags: tuple[str, ...]
    seeds: tuple[int, ...] = (0,)
    rows: int | None = None


CASES = {
    "intents": Case(SMALL, ("--lora",), seeds=(0, 1, 2)),
    "json": Case(SMALL, ONE_EPOCH),
    "large": Case("HuggingFaceTB/SmolLM2-1.7B-Instruct", ("--lora", *ONE_EPOCH)),
    "thinking": Case("HuggingFaceTB/SmolLM3-3B", ("--lora", "--set", "train.lora.base=int8", *ONE_EPOCH), rows=100),
}


def gofsdp(args: argparse.Namespace, work: Path, *arguments: str) -> str:
    """Runs a command in work, appends all that it prints to the log there, and returns its standard output."""
    with (work / "log.txt").open("a") as log:
        done = subprocess.run([args.binary, *arguments], cwd=work, stdout=subprocess.PIPE, stderr=log, text=True)
        log.write(done.stdout)
    done.check_returncode()
    return done.stdout


def write_rows(path: Path, rows: list[dict[str, Any]]) -> None:
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def training_rows(source: Path, name: str) -> list[dict[str, Any]]:
    rows = [json.loads(line) for line in source.read_text().splitlines()][: CASES[name].rows]
    if name == "json":
        for row in rows:
            system, user, answer = row["messages"]
            system["content"] = "Describe the request as JSON."
            answer["content"] = json.dumps({"intent": answer["content"], "first_word": user["content"].split()[0]})
    return rows


def ask(args: argparse.Namespace, work: Path, name: str, model: str) -> dict[str, Any]:
    """Counts the replies that have their keyword or, for the thinking case, that open with reasoning."""
    rows: list[dict[str, Any]] = [{"messages": [{"role": "user", "content": question}]} for question, _ in QUESTIONS]
    flags = ["--tokens", "32"]
    if name == "thinking":
        rows = [row | {"chat_template_kwargs": {"enable_thinking": True}} for row in rows[:: len(rows) // THINKING_PROMPTS]]
        flags = ["--tokens", "12", "--quantize", "int8"]
    write_rows(work / "questions.jsonl", rows)
    output = gofsdp(args, work, "generate", model, "--input", "questions.jsonl", "--temperature", "0", *flags)
    lines = [json.loads(line) for line in output.splitlines()]
    replies = [line["reply"] for line in lines]
    if name == "thinking":
        unfinished = [line["reply"] for line in lines if line["finish_reason"] == "length"]
        right = sum(bool(re.match(r"\s*<think>\s*\w", reply)) and "</think>" not in reply for reply in unfinished)
    else:
        right = sum(bool(re.search(rf"\b({key})\b", reply.lower())) for (_, key), reply in zip(QUESTIONS, replies, strict=True))
    return {"right": right, "questions": len(rows), "first_reply": replies[0]}


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def fine_tune(args: argparse.Namespace, work: Path, name: str, seed: int, replay: bool) -> dict[str, Any]:
    case = CASES[name]
    write_rows(work / "rows.jsonl", training_rows(args.rows, name))
    flags = [*case.flags, "--set", f"train.seed={seed}", "--set", f"data.seed={seed}"]
    if replay:
        flags.append("--replay")
    gofsdp(args, work, "init", "run.yaml", "--force", "--model", case.model, "--data", "rows.jsonl", *flags)
    began = children_cpu_seconds()
    gofsdp(args, work, "train", "run.yaml", *[f"--set={setting}" for setting in args.set])
    result: dict[str, Any] = {"cpu_seconds": round(children_cpu_seconds() - began, 1), "set": args.set}
    run = max((work / "runs").glob("run-*"))
    record = json.loads((run / "run.json").read_text())
    result["drift"] = record.get("drift")
    export = str(run / ("adapter" if "--lora" in flags else "model"))
    if name == "intents":
        score = json.loads(gofsdp(args, work, "eval", export, str(args.test), "--task", "--json"))
        result["accuracy"] = score["score"]["accuracy"]
    return result | ask(args, work, name, export)


def measure(args: argparse.Namespace, name: str, arm: str, seed: int) -> str:
    work = args.work / f"{name}-{arm}-{seed}"
    saved: Path = work / "result.json"
    if not saved.exists():
        work.mkdir(parents=True, exist_ok=True)
        if arm == "base":
            result = ask(args, work, name, CASES[name].model)
        else:
            result = fine_tune(args, work, name, seed, arm == "replay")
        saved.write_text(json.dumps({"case": name, "arm": arm, "seed": seed} | result))
    return saved.read_text()


def absolute(path: str) -> Path:
    return Path(path).resolve()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", type=absolute)
    parser.add_argument("test", type=absolute)
    parser.add_argument("--binary", type=absolute, default="bin/gofsdp")
    parser.add_argument("--work", type=absolute, default="runs/forgetting")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--arms", nargs="+", choices=["base", "replay", "plain"], default=["base", "replay", "plain"])
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="passed to gofsdp train")
    args = parser.parse_args()
    for name in args.cases:
        for seed in CASES[name].seeds:
            for arm in args.arms:
                if arm != "base" or seed == 0:
                    print(measure(args, name, arm, seed), flush=True)


if __name__ == "__main__":
    main()
