"""Lists processes, and marks each with the call that started it.

On Linux, a process carries the call's number in its RLIMIT_RSS, which the kernel does not enforce. Children inherit
that mark however they are started, and keep it when they leave their parent, their session or their environment.
"""

from __future__ import annotations

import contextlib
import os
import resource
import sys

FIRST_MARK = 1 << 62


def list_processes() -> tuple[dict[int, int], set[int]]:
    """Returns the parent of each process, and the zombies."""
    table = []
    if os.path.exists("/proc/self/stat"):
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb") as stat:
                state, parent, *_ = stat.read().rpartition(b")")[2].decode().split()
                table.append([name, parent, state])
    else:
        with os.popen("/bin/ps -A -o pid= -o ppid= -o state=") as lines:
            table = [line.split() for line in lines]
    parents = {int(row[0]): int(row[1]) for row in table}
    return parents, {int(row[0]) for row in table if row[-1].startswith("Z")}


def descendants(parents: dict[int, int], roots: list[int]) -> list[int]:
    """Lists the processes below roots, including those that left their process group."""
    tree = list(roots)
    for ancestor in tree:
        tree += [pid for pid, parent in parents.items() if parent == ancestor]
    return tree[len(roots) :]


def mark_of(pid: int) -> int | None:
    """Returns the number of the call that started a process or that the worker is running, if it is known."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            return resource.prlimit(pid, resource.RLIMIT_RSS)[0] - FIRST_MARK
    return None


def set_mark(pid: int, number: int) -> None:
    """Marks a process, which is this one for the pid 0, and its future children. The number 0 is that of no call."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError, ValueError):  # the process has ended, or the hard limit is lower
            resource.prlimit(pid, resource.RLIMIT_RSS, (FIRST_MARK + number, resource.RLIM_INFINITY))
