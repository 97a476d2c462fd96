"""Times training jobs that take turns on the CPU, so that a change in the machine's speed affects all alike."""

import csv
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import Harness, Job

SLICE_SECONDS = 0.1  # also the resolution, so a round should take many seconds


# A command line, given the run directory in which it is to write progress.csv.
Command = Callable[[Path], list[str]]


def gofsdp_train(binary: Path, flags: list[str]) -> Command:
    return lambda run: [str(binary), "train", *flags, f"--set=run.storage_path={run.parent}", f"--set=run.name={run.name}"]


class PausedRun:
    """A single-rank run that is stopped, with its child processes, except during run_slice."""

    def __init__(self, command: Command, work: Path, cleanup: ExitStack, environment: dict[str, str] | None = None) -> None:
        parent = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=work)))
        self.directory = parent / "run"
        self.progress = self.directory / "progress.csv"
        self.log = parent / "log"
        with self.log.open("w") as log:
            process = subprocess.Popen(command(self.directory), stdout=log, stderr=log, env=environment, start_new_session=True)
        self.process = cleanup.enter_context(process)
        cleanup.callback(self.send_signal, signal.SIGKILL)
        self.send_signal(signal.SIGSTOP)

    def send_signal(self, number: int) -> None:
        if self.process.returncode is None:
            os.killpg(self.process.pid, number)

    def finished_steps(self) -> list[dict[str, str]]:
        lines = self.progress.read_text().splitlines() if self.progress.exists() else []
        return [row for row in csv.DictReader(lines) if row.get("tokens_per_second") or row.get("step_time")]

    def run_slice(self) -> float:
        """Returns the seconds for which it ran."""
        if self.process.returncode is not None:
            sys.exit(self.log.read_text())
        start = time.perf_counter()
        self.send_signal(signal.SIGCONT)
        time.sleep(SLICE_SECONDS)
        self.send_signal(signal.SIGSTOP)
        self.process.poll()
        return time.perf_counter() - start


def time_to_end(runs: dict[str, PausedRun]) -> dict[str, list[float]]:
    """Returns the seconds of each run's steps, of which the first includes the start. The runs start each step together."""
    seconds = {name: [0.0] * (len(run.finished_steps()) + 1) for name, run in runs.items()}
    while active := [name for name, run in runs.items() if run.process.returncode != 0]:
        step = min(len(seconds[name]) for name in active)
        for name in active:
            if len(seconds[name]) == step:
                seconds[name][-1] += runs[name].run_slice()
                seconds[name] += [0.0] * (len(runs[name].finished_steps()) + 1 - step)
    return {name: samples[:-1] for name, samples in seconds.items()}


def time_rounds(runs: dict[str, PausedRun], rounds: int, steps: int) -> dict[str, list[float]]:
    """Returns each run's seconds per round of that many steps, after a warmup step. The runs start each round together."""
    seconds = {name: [0.0] * (1 + rounds) for name in runs}
    for number in range(1 + rounds):
        while unfinished := [name for name, run in runs.items() if len(run.finished_steps()) <= number * steps]:
            for name in unfinished:
                seconds[name][number] += runs[name].run_slice()
    return {name: samples[1:] for name, samples in seconds.items()}


def time_steps(harness: Harness, jobs: dict[str, Job], steps: int) -> dict[str, list[float]]:
    """Returns each job's seconds per step, after a warmup step."""
    length: Job = {"train.steps": 1 + steps, "train.warmup": 0}
    commands = {name: gofsdp_train(harness.args.gofsdp, harness.flags(job | length)) for name, job in jobs.items()}
    with ExitStack() as cleanup:
        return time_rounds({name: PausedRun(commands[name], harness.work, cleanup) for name in jobs}, steps, 1)
