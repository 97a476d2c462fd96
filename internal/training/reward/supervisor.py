"""Starts the reward worker, and kills all its descendants when it or the rank ends.

The supervisor runs no user code, so it responds even while a function hangs with the GIL held.
Its arguments are the worker's. All scripts must run on Python 3.9, which macOS ships.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import shutil
import signal
import sys

RESPONSES, LIFELINE = 4, 5
INTERRUPT = b"i"  # on the lifeline; any other byte asks for the worker's stack
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


def prctl(option: int, value: int) -> None:
    """Sets a property of this process on Linux, and does nothing elsewhere."""
    with contextlib.suppress(ImportError, AttributeError, OSError):
        import ctypes

        ctypes.CDLL(None).prctl(option, ctypes.c_ulong(value), 0, 0, 0)


def descendants() -> list[int]:
    """Lists the processes below this one, including those that left its process group."""
    parents = {}
    if os.path.exists("/proc/self/stat"):
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as stat:
                parents[int(name)] = int(stat.read().rpartition(b")")[2].split()[1])
    else:
        with os.popen("/bin/ps -A -o pid= -o ppid=") as table:
            parents = {int(pid): int(parent) for pid, parent in map(str.split, table)}
    tree = [os.getpid()]
    for ancestor in tree:
        tree += [pid for pid, parent in parents.items() if parent == ancestor]
    return tree[1:]


def watch(worker: int) -> None:
    """Reaps children until the worker ends or the lifeline closes."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == worker:
            ending = f"exited with code {os.WEXITSTATUS(status)}"
            if os.WIFSIGNALED(status):
                ending = f"was killed by signal {os.WTERMSIG(status)} ({signal.strsignal(os.WTERMSIG(status))})"
            os.write(RESPONSES, json.dumps({"exit": ending}).encode())
            return
        if pid == 0 and select.select([LIFELINE], [], [], 0.1)[0]:
            if not (command := os.read(LIFELINE, 1)):
                return
            os.kill(worker, signal.SIGUSR1 if command == INTERRUPT else signal.SIGUSR2)


def supervise(worker: int, scratch: str) -> None:
    """Watches the worker, then kills everything that it started, removes its directory, and kills this process."""
    try:
        with contextlib.suppress(BrokenPipeError):
            watch(worker)
        while True:  # until wait finds no child; one may have forked since the listing
            for pid in descendants():
                with contextlib.suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            os.wait()
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
        os.killpg(0, signal.SIGKILL)


def main() -> None:
    os.set_inheritable(LIFELINE, False)
    prctl(PR_SET_CHILD_SUBREAPER, 1)  # orphans stay in this process's tree
    scratch = os.path.abspath(os.path.join(os.environ.get("TMPDIR") or "/tmp", f"gofsdp-reward-{os.urandom(8).hex()}"))
    if (worker := os.fork()) == 0:
        prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        os.execv(sys.executable, [sys.executable, *sys.argv[1:], scratch])
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # see survive_sigterm in worker.py
    supervise(worker, scratch)


if __name__ == "__main__":
    main()
