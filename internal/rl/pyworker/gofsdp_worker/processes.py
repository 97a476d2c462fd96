"""Records which call started a process, so that a timeout can end that call's processes and no others.

Systems without the marks of proctable.py have only the subprocess module's processes and their descendants.
supervisor.py does the killing.
"""

from __future__ import annotations

import functools
import os
import subprocess
import time
from collections.abc import Callable
from typing import Any

from .channel import CONTROL
from .proctable import descendants, list_processes

EXIT_GRACE = 0.2  # seconds for a process that its episode has just told to end


def kill_processes(number: int, children: list[subprocess.Popen[Any]]) -> None:
    """Returns when a call's processes and all their descendants are dead."""
    pids = [child.pid for child in children if child.returncode is None]
    os.write(CONTROL, " ".join(map(str, [number, *pids])).encode() + b"\n")
    os.read(CONTROL, 1)


def observe_subprocesses(started: Callable[[subprocess.Popen[Any]], None]) -> None:
    """Passes each new subprocess to started, on the thread that created it."""
    create = subprocess.Popen.__init__

    @functools.wraps(create)
    def create_and_report(child: Any, *args: Any, **kwargs: Any) -> None:
        create(child, *args, **kwargs)
        started(child)

    subprocess.Popen.__init__ = create_and_report  # type: ignore[method-assign, assignment]


def list_trees() -> dict[int, list[int]]:
    """Returns the live processes below the worker and the supervisor's orphans, by the top one of each tree."""
    parents, zombies = list_processes()
    worker = os.getpid()
    roots = [pid for pid, parent in parents.items() if parent in (worker, os.getppid()) and pid != worker]
    return {root: [pid for pid in [root, *descendants(parents, [root])] if pid not in zombies] for root in roots}


class Leftovers:
    """Counts the processes that outlive their episodes. It ends none, since one may be a shared server."""

    def __init__(self) -> None:
        self.roots: set[int] = set()  # that episodes have left
        self.others: set[int] = set()  # that imports and rewards have started
        self.reported = 0

    def begin_rollout(self) -> None:
        self.others = list_trees().keys() - self.roots

    def find(self) -> set[int]:
        trees = list_trees()
        self.roots = trees.keys() - self.others
        return {pid for root in self.roots for pid in trees[root]}

    def count_to_report(self) -> int:
        """Returns their number after a rollout if it has at least doubled since the last report, and otherwise 0."""
        least = max(2 * self.reported, 1)
        if len(found := self.find()) >= least:
            time.sleep(EXIT_GRACE)
            found &= self.find()
        if len(found) < least:
            return 0
        self.reported = len(found)
        return self.reported
