"""Compares the CPU time of gofsdp's commands with that of a peer in this process, for the rows of waits.py."""

import argparse
import ctypes
import gc
import json
import resource
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

from banking77 import Record
from harness import ROOT, call

SMOLLM2 = ROOT / ".cache/smollm2"


def command_seconds(*command: Path | str) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    call(list(command))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def own_seconds(work: Callable[[], object]) -> float:
    began = time.process_time()
    work()
    return time.process_time() - began


def release_heap() -> None:
    gc.collect()
    ctypes.CDLL(None).malloc_trim(0)


def cold_seconds(work: Callable[[], object]) -> float:
    """Times work that a process does once, such as loading a model. Like a command, it gets its memory from the kernel and returns it."""
    release_heap()
    seconds = own_seconds(work)
    release_heap()
    return seconds


def summarize(rounds: list[tuple[float, float]]) -> Record:
    """Returns the median and the range of the peer's time over ours, given both for each round."""
    ratios = [theirs / ours for ours, theirs in rounds]
    seconds = {"gofsdp": [round(ours, 3) for ours, _ in rounds], "peer": [round(theirs, 3) for _, theirs in rounds]}
    return {
        "ratio": round(median(ratios), 2),
        "range": [round(min(ratios), 2), round(max(ratios), 2)],
        "seconds": seconds,
    }


def compare(args: argparse.Namespace, ours: Callable[[], float], theirs: Callable[[], float]) -> Record:
    return summarize([(ours(), theirs()) for _ in range(args.rounds)])


def with_empty_cache(work: Path, *command: Path | str) -> float:
    shutil.rmtree(work / "gofsdp", ignore_errors=True)
    return command_seconds(*command)


def copy_tokenizer(path: Path) -> None:
    for name in ("tokenizer.json", "tokenizer_config.json"):
        shutil.copy(SMOLLM2 / name, path)


def write_config(path: Path, model: Path, data: Path, settings: Record) -> Path:
    """Writes a job for one CPU thread, whose run directories lie beside it. settings has the other keys by section."""
    config = {
        "model": str(model),
        "run": {"storage_path": str(path.parent / "runs"), "checkpoint": {"every": "off"}},
    } | settings
    config["data"] = {"path": [str(data)], "holdout": 0} | settings.get("data", {})
    config["scaling"] = {"device": "cpu", "num_workers": 1, "threads": 1} | settings.get("scaling", {})
    path.write_text(json.dumps(config))
    return path
