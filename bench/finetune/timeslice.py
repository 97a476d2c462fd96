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

SLICE_SECONDS = 0.1  # also the resolution, so a step should take many seconds


class PausedRun:
    """A single-rank run that is stopped except during run_slice."""

    def __init__(self, harness: Harness, job: Job, cleanup: ExitStack) -> None:
        directory = Path(tempfile.mkdtemp(dir=harness.work))
        self.progress, self.log = directory / "run/progress.csv", directory / "log"
        command = [harness.args.gofsdp, "train", *harness.flags(job | {"run.storage_path": directory})]
        with self.log.open("w") as log:
            self.process = cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        cleanup.callback(self.process.kill)
        self.process.send_signal(signal.SIGSTOP)

    def finished_steps(self) -> int:
        lines = self.progress.read_text().splitlines() if self.progress.exists() else []
        return sum(bool(row["tokens_per_second"]) for row in csv.DictReader(lines))

    def run_slice(self) -> float:
        """Returns the seconds for which it ran."""
        if self.process.poll() is not None:
            sys.exit(self.log.read_text())
        start = time.perf_counter()
        self.process.send_signal(signal.SIGCONT)
        time.sleep(SLICE_SECONDS)
        self.process.send_signal(signal.SIGSTOP)
        return time.perf_counter() - start


def time_steps(harness: Harness, jobs: dict[str, Job], steps: int) -> dict[str, list[float]]:
    """Returns each job's seconds per step, after a warmup step. The jobs start each step together."""
    seconds = {name: [0.0] * (1 + steps) for name in jobs}
    length: Job = {"train.steps": 1 + steps, "train.warmup": 0}
    with ExitStack() as cleanup:
        runs = {name: PausedRun(harness, job | length, cleanup) for name, job in jobs.items()}
        for step in range(1 + steps):
            while unfinished := [name for name, run in runs.items() if run.finished_steps() <= step]:
                for name in unfinished:
                    seconds[name][step] += runs[name].run_slice()
    return {name: samples[1:] for name, samples in seconds.items()}
