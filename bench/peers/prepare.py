"""Measure data preparation in CPU time, with transformers beside it for chats.

The rows are random excerpts of Python's built-in reference manual. gofsdp is
measured as a whole process with an empty cache. transformers is measured
without its imports, tokenizer loading or output. Needs Linux.
"""

import argparse
import json
import os
import random
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from pydoc_data.topics import topics

TEXT = " ".join(" ".join(topics.values()).encode("ascii", "ignore").decode().split())


def excerpt(length: int) -> str:
    start = TEXT.index(" ", random.randrange(len(TEXT) - 2 * length - 1000)) + 1
    return TEXT[start : start + length]


ROWS: dict[str, Callable[[], object]] = {
    "short": lambda: {"text": excerpt(37)},  # 50 bytes per line
    "long": lambda: {"text": excerpt(4000)},
    "chat": lambda: {
        "messages": [{"role": role, "content": excerpt(random.randrange(20, 300))} for role in ["user", "assistant"] * 2]
    },
}


def write_rows(path: Path, kind: str, megabytes: int) -> int:
    """Repeat a block of 10 MB, and return the number of rows."""
    block = bytearray()
    while len(block) < 10e6:
        block += json.dumps(ROWS[kind]()).encode() + b"\n"
    repeats = max(megabytes // 10, 1)
    with path.open("wb") as file:
        file.writelines([block] * repeats)
    return repeats * block.count(b"\n")


def run_gofsdp(binary: str, model: str, path: Path) -> tuple[float, float]:
    """Return CPU seconds and peak resident megabytes."""
    config = path.with_name("run.yaml")
    config.write_text(json.dumps({"model": model, "data": {"path": [str(path)], "cache_dir": str(path.parent)}}))
    with subprocess.Popen([binary, "data", "inspect", config], stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise SystemExit("gofsdp failed")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6


def run_transformers(model: str, path: Path) -> float:
    """Return megabytes per CPU second over the first 10 MB."""
    # Imported last, because a child's peak memory includes its parent's.
    from transformers import AutoTokenizer

    os.environ["TOKENIZERS_PARALLELISM"] = "false"
    tokenizer = AutoTokenizer.from_pretrained(model)
    start = time.process_time()
    with path.open("rb") as file:
        while file.tell() < 10e6:
            tokenizer.apply_chat_template([json.loads(line)["messages"] for line in file.readlines(1 << 20)])
        return file.tell() / 1e6 / (time.process_time() - start)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct")
    parser.add_argument("--megabytes", type=int, default=200)
    parser.add_argument("--rows", choices=ROWS)
    args = parser.parse_args()
    for kind in [args.rows] if args.rows else ROWS:
        random.seed(0)
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "rows.jsonl")
            rows = write_rows(path, kind, args.megabytes)
            size = path.stat().st_size / 1e6
            seconds, peak = run_gofsdp(args.binary, args.model, path)
            print(f"{kind}: {rows} rows, {size:.0f} MB, {size / seconds:.1f} MB per CPU-second, peak {peak:.0f} MB")
            if kind == "chat":
                rate = run_transformers(args.model, path)
                print(f"transformers: {rate:.1f} MB per CPU-second; gofsdp is {size / seconds / rate:.1f}x as fast")


if __name__ == "__main__":
    main()
