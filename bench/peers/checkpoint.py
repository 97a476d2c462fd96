"""Compare checkpoints with torch.distributed.checkpoint (DCP), the disk and a memory copy.

README.md describes the method. The exit code is 1 if a threshold is missed.
"""

import argparse
import json
import mmap
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np
import ranks
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed import tensor as dtensor
from torch.distributed.device_mesh import init_device_mesh

WORLD = 2
BLOCK = 4 << 20
CORES = os.sched_getaffinity(0)  # read at import, before the rank is pinned to a core
STATES = ("weight", "exp_avg", "exp_avg_sq")

Sample = dict[str, float]


def train(binary: str, directory: Path, every: str, stop_at: str) -> Sample:
    """Start or resume a run, send SIGTERM when it prints stop_at, and return its times and peak RSS."""
    config = {
        "model": "bench-98m",
        "data": {"path": ["random"], "sequence_length": 32},
        "train": {"steps": 1000, "batch": WORLD, "export": "bf16"},
        "scaling": {"device": "cpu", "num_workers": WORLD, "threads": 1, "sharding": {"strategy": "full_shard"}},
        "run": {
            "name": directory.name,
            "storage_path": str(directory.parent),
            "checkpoint": {"every": every, "num_to_keep": 1},
            "processes": {"deadline": "2m"},
        },
    }
    path = directory.with_suffix(".yaml")
    path.write_text(json.dumps(config))
    command = ["taskset", "-c", ",".join(map(str, CORES)), binary, "train", str(path)]
    if not stop_at:  # end after the second asynchronous save
        command += ["--set", f"train.steps={2 * int(every) + 1}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        if stop_at and any(stop_at in line for line in process.stdout or ()):
            process.terminate()
        process.communicate()
    if process.returncode not in (0, 128 + signal.SIGTERM):
        sys.exit(f"gofsdp exited with code {process.returncode}")
    run = json.loads((directory / "run.json").read_text())
    attempt = run["attempts"][-1]
    load = next(phase["seconds"] for phase in attempt["phases"] if phase["name"] == "load")
    return {**attempt.get("checkpoint_seconds", {}), "load": load, "rss": run["figures"]["peak_memory_bytes"]}


def timed(action: Callable[[], object]) -> float:
    """Return the seconds that the slowest rank takes."""
    dist.barrier()
    start = time.perf_counter()
    action()
    dist.barrier()
    return time.perf_counter() - start


def drop_cache(directory: Path) -> None:
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def measure_dcp(directory: Path, shapes: dict[str, list[int]], mesh: Any) -> Sample:
    """Load the previous round's checkpoint into new memory, then save one."""

    def allocate() -> dict[str, Any]:
        return {name: dtensor.empty(shape, device_mesh=mesh, placements=[dtensor.Shard(0)]) for name, shape in shapes.items()}

    def save() -> None:
        dcp.save(state, storage_writer=dcp.FileSystemWriter(directory, sync_files=True))
        for path in (directory, directory.parent):
            descriptor = os.open(path, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)

    sample, cpu = {}, torch.device("cpu")
    if directory.exists():
        sample["dcp_load"] = timed(lambda: dcp.load(allocate(), checkpoint_id=directory))
        shutil.rmtree(directory, ignore_errors=True)
    ranks.reset_peak(cpu)
    state = allocate()
    for tensor in state.values():
        tensor.to_local().uniform_()
    return sample | {"dcp_save": timed(save), "dcp_rss": ranks.peak(cpu)}


def aligned_buffer(size: int) -> memoryview:
    buffer = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
    buffer.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(buffer)


def measure_machine(path: Path, size: int) -> Sample:
    """Read the previous round's file, then write and copy size bytes on each rank."""
    size -= size % mmap.PAGESIZE
    source, target = aligned_buffer(size), aligned_buffer(size)
    np.random.default_rng().random(out=np.frombuffer(source))

    def direct(name: str, flags: int) -> int:
        return os.open(name, flags | os.O_DIRECT)

    def write() -> None:
        with open(path, "wb", buffering=0, opener=direct) as file:
            for offset in range(0, size, BLOCK):
                file.write(source[offset : offset + BLOCK])
            os.fsync(file.fileno())

    def read() -> None:
        with open(path, "rb", buffering=0, opener=direct) as file:
            while file.readinto(target[:BLOCK]):
                pass

    sample = {}
    if path.exists():
        sample["disk_load"] = timed(read)
        path.unlink()
    sample["disk_save"] = timed(write)
    sample["copy"] = median(timed(lambda: target.__setitem__(slice(None), source)) for _ in range(5))
    return sample


def measure(rank: int, _task: object, binary: str, work: Path, rounds: int) -> list[Sample]:
    """Run interleaved rounds. Both PyTorch ranks sleep while gofsdp runs."""
    with (work / "run/model/model.safetensors").open("rb") as file:
        header = json.loads(file.read(int.from_bytes(file.read(8), "little")))
    header.pop("__metadata__", None)
    shapes = {f"{state}/{name}": entry["shape"] for state in STATES for name, entry in header.items()}
    size = 4 * sum(torch.Size(shape).numel() for shape in shapes.values())
    mesh, samples = init_device_mesh("cpu", (WORLD,)), []
    for number in range(rounds + 1):  # round 0 warms up and writes the first files
        sample: Sample = {"bytes": size}
        if rank == 0 and number > 0:
            drop_cache(work)
            sample |= train(binary, work / "run", "1h", "results in")
            sample["load"] += sample["verify"]
        dist.barrier()
        samples.append(sample | measure_machine(work / str(rank), size // WORLD) | measure_dcp(work / "dcp", shapes, mesh))
    return samples[1:]


def report(samples: list[Sample], off: Sample, background: Sample) -> bool:
    """Print the medians, and return whether all thresholds hold."""
    mid = {key: median(s[key] for s in samples) for key in samples[0]}
    print(f"{mid['bytes'] / 1e9:.2f} GB on {WORLD} ranks, torch {torch.__version__}; medians of {len(samples)} rounds")
    held = []

    def check(line: str, holds: bool) -> None:
        print(f"{line}: {'ok' if holds else 'MISSED'}")
        held.append(holds)

    for action in ("save", "load"):
        for name, key in (("gofsdp", action), ("DCP", f"dcp_{action}"), ("disk", f"disk_{action}")):
            rounds = " ".join(f"{s[key]:.2f}" for s in samples)
            print(f"{action} {name:6} {mid[key]:6.2f} s {mid['bytes'] / mid[key] / 1e6:6.0f} MB/s  (rounds: {rounds})")
        peer, disk = mid[f"dcp_{action}"] / mid[action], mid[f"disk_{action}"] / mid[action]
        check(f"{action}: {peer:.2f} x DCP's speed, {disk:.0%} of the disk's (needs 1.5 x or 80%)", peer >= 1.5 or disk >= 0.8)
    pause = background["pause"] / mid["copy"]
    check(f"pause: {1e3 * background['pause']:.0f} ms, {pause:.2f} x a memory copy (at most 1.5 x)", pause <= 1.5)
    print(f"peak RSS of rank 0: {off['rss'] / 1e6:.0f} MB without checkpoints; DCP's save, without training, {mid['dcp_rss'] / 1e6:.0f} MB")
    weights, shard = mid["bytes"] / len(STATES), mid["bytes"] / WORLD
    blocking, staged = mid["rss"] - off["rss"], background["rss"] - off["rss"]
    check(
        f"memory: {blocking / 1e6:+.0f} MB to load and save, {staged / 1e6:+.0f} MB with a staged shard of {shard / 1e6:.0f} MB",
        max(blocking, staged - shard) < weights / WORLD,  # too little to hold another rank's weights
    )
    return all(held)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of gofsdp")
    parser.add_argument("--dir", default=".", help="directory on the disk to measure; needs 6 GB")
    parser.add_argument("--rounds", type=int, default=2)
    args = parser.parse_args()
    os.environ["CUDA_VISIBLE_DEVICES"] = ""
    # Saving to tmpfs seven steps apart lets the first save finish before the second starts.
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        off = train(args.binary, Path(memory, "off"), "off", "results in")
        background = train(args.binary, Path(memory, "background"), "7", "")
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        work = Path(directory).resolve()
        train(args.binary, work / "run", "1h", "results in")
        task = {"work": {"threads": 1}, "out": str(work / "out")}
        samples = ranks.run(measure, WORLD, task, args.binary, work, args.rounds)[0]
    sys.exit(0 if report(samples, off, background) else 1)


if __name__ == "__main__":
    main()
