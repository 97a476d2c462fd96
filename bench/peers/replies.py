"""Compare chats that are trained reply by reply with one row per reply, and with their single rendering.

The chats have no reasoning, and messages of equal length. The template places think blocks as Qwen3.5's does.
"""

import argparse
import csv
import json
import random
import re
import resource
import subprocess
import tempfile
from pathlib import Path

from prepare import thinking_template

WORDS = ["time", "year", "people", "way", "day", "man", "thing", "life", "child", "world", "school", "state"]  # one token each
Chat = list[dict[str, object]]


def random_chat(turns: int, words: int) -> Chat:
    return [{"role": role, "content": " ".join(random.choices(WORDS, k=words))} for role in ["user", "assistant"] * turns]


def row_per_reply(chat: Chat) -> list[Chat]:
    return [[m | {"weight": 0} for m in chat[:i]] + [chat[i]] for i in range(1, len(chat), 2)]


def gofsdp(args: argparse.Namespace, directory: Path, command: str, chats: list[Chat], **data: object) -> str:
    (directory / "chats.jsonl").write_text("".join(json.dumps({"messages": chat}) + "\n" for chat in chats))
    data |= {"path": ["chats.jsonl"], "holdout": 0, "cache_dir": "cache", "chat_template": thinking_template(directory)}
    train = {"steps": 0, "epochs": 1, "batch": 1, "warmup": 0, "baseline": "none"}
    config = {"model": args.model, "data": data, "train": train, "run": {"name": "bench", "checkpoint": {"final": "never"}}}
    (directory / "run.yaml").write_text(json.dumps(config))
    return subprocess.check_output([args.binary.resolve(), *command.split(), "run.yaml"], cwd=directory, text=True)


def count_tokens(args: argparse.Namespace, chat: Chat, rendering: str) -> int:
    with tempfile.TemporaryDirectory() as directory:
        report = gofsdp(args, Path(directory), "data inspect", [chat], sequence_length=8192, chat_rendering=rendering)
    return int(re.findall(r"training: 1 example, (\d+) tokens in 1 sequence", report)[0])


def time_epoch(args: argparse.Namespace, name: str, chats: list[Chat], length: int) -> float:
    """Return the seconds of one epoch's steps."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
    with tempfile.TemporaryDirectory() as directory:
        gofsdp(args, Path(directory), "train", chats, sequence_length=length)
        steps = list(csv.DictReader(Path(directory, "runs/bench/progress.csv").read_text().splitlines()))
    seconds = sum(length / float(step["tokens_per_second"]) for step in steps)
    cpu = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before
    print(f"{name}: {len(steps)} sequences of {length}, {seconds:.1f} s; the process took {cpu:.1f} s of user CPU time")
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct", help="a Hub name or an absolute path")
    parser.add_argument("--chats", type=int, default=6)
    parser.add_argument("--words", type=int, default=20, help="in each message")
    args = parser.parse_args()
    random.seed(0)
    long = random_chat(50, args.words)
    tree, whole = count_tokens(args, long, "per_reply"), count_tokens(args, long, "whole")
    print(f"50 turns: {tree} tokens, {tree / whole:.2f}x the {whole} of the single rendering")
    chats = [random_chat(10, args.words) for _ in range(args.chats)]
    length = -(-count_tokens(args, chats[0], "per_reply") // 64) * 64
    trees = time_epoch(args, "trees", chats, length)
    rows = time_epoch(args, "one row per reply", [row for chat in chats for row in row_per_reply(chat)], length)
    print(f"10 turns: trees are {rows / trees:.2f}x as fast")


if __name__ == "__main__":
    main()
