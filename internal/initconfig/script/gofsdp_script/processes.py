"""Finds and ends the processes of the script. The root is the one that init started."""

from __future__ import annotations

import contextlib
import gc
import io
import os
import signal
import sys
from pathlib import Path

ROOT_VARIABLE = "GOFSDP_ROOT_PROCESS"
ROOT = int(os.environ.setdefault(ROOT_VARIABLE, str(os.getpid())))
STARTED = os.getpid()  # a fork has another
FINISHED = signal.SIGURG  # from a child to the root; scripts use SIGUSR1 for Slurm


def is_root() -> bool:
    return os.getpid() == ROOT


def parents() -> dict[int, int]:
    """Returns the parent of each process."""
    if sys.platform != "linux":
        with os.popen("ps -A -o pid= -o ppid=") as table:
            return {int(pid): int(parent) for pid, parent in map(str.split, table)}
    found = {}
    for status in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError, IndexError):  # it has ended
            found[int(status.parent.name)] = int(status.read_bytes().rpartition(b")")[2].split()[1])
    return found


def end_others() -> None:
    """Kills the root's descendants, each before its children, so that no shell goes on to its next command."""
    table, family = parents(), [ROOT]
    for member in family:
        family += [pid for pid, parent in table.items() if parent == member]
    if os.getpid() not in family:  # the root has ended, and its id may be another's
        return
    if not is_root():
        os.kill(ROOT, FINISHED)
    for pid in family[1:]:
        if pid != os.getpid():
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)


def flush_files() -> None:
    """Writes the buffers of the open files, unless this process is a fork and so has copies of its parent's."""
    if os.getpid() != STARTED:
        return
    for value in gc.get_objects():
        if type(value) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with contextlib.suppress(OSError, ValueError, RuntimeError):  # closed, or in the middle of a write
                value.flush()


def remove_semaphores() -> None:
    """Does what multiprocessing would at a normal exit."""
    for name in ("multiprocessing.util", "multiprocess.util"):
        for finalizer in list(getattr(sys.modules.get(name), "_finalizer_registry", {}).values()):
            if getattr(finalizer._callback, "__qualname__", "") == "SemLock._cleanup":
                finalizer()
