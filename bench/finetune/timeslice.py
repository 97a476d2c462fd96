"""Times gofsdp jobs that take turns on the CPU, so that a change in the machine's speed affects all alike."""

import csv
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from harness import Harness, Job

SLICE_SECONDS = 0.1  # also the resolution, so a round should take many seconds


class PausedRun:
    """A single-rank run that is stopped except during run_slice."""

    def __init__(self, command: list[str], work: Path, cleanup: ExitStack) -> None:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=work)))
        self.progress, self.log = directory / "run/progress.csv", directory / "log"
        command = [*command, f"--set=run.storage_path={directory}", "--set=run.name=run"]
        with self.log.open("w") as log:
            self.process = cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        cleanup.callback(self.process.kill)
        self.process.send_signal(signal.SIGSTOP)

    def finished_steps(self) -> list[dict[str, str]]:
        lines = self.progress.read_text().splitlines() if self.progress.exists() else []
        return [row for row in csv.DictReader(lines) if row.get("tokens_per_second") or row.get("step_time")]

    def run_slice(self) -> float:
        """Returns the seconds for which it ran."""
        if self.process.poll() is not None:
            sys.exit(self.log.read_text())
        start = time.perf_counter()
        self.process.send_signal(signal.SIGCONT)
        time.sleep(SLICE_SECONDS)
        self.process.send_signal(signal.SIGSTOP)
        return time.perf_counter() - start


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
    commands = {name: [harness.args.gofsdp, "train", *harness.flags(job | length)] for name, job in jobs.items()}
    with ExitStack() as cleanup:
        return time_rounds({name: PausedRun(commands[name], harness.work, cleanup) for name in jobs}, steps, 1)
