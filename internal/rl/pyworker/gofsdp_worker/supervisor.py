"""Starts the reward worker, and kills all its descendants when it or the rank ends. It also kills the
processes of a call that has timed out, which processes.py identifies.

The supervisor runs no user code, so it responds even while a function hangs with the GIL held.
Its arguments are the worker's.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import shutil
import signal
import socket
import sys
import time

from .channel import CONTROL, LIFELINE, RESPONSES
from .proctable import descendants, list_processes, mark_of

# A line on the lifeline has one of these commands, and the number of the call that the worker was running, or 0.
SIGNALS = {b"interrupt": signal.SIGUSR1, b"abandon": signal.SIGURG, b"stack": signal.SIGUSR2}
MAX_KILL_ROUNDS, KILL_INTERVAL = 100, 0.005  # a process may have forked since the listing, or be slow to die
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


def prctl(option: int, value: int) -> None:
    """Sets a property of this process on Linux, and does nothing elsewhere."""
    with contextlib.suppress(ImportError, AttributeError, OSError):
        import ctypes

        ctypes.CDLL(None).prctl(option, ctypes.c_ulong(value), 0, 0, 0)


def kill_call(worker: int, number: int, pids: list[int]) -> None:
    """Kills the worker's children and the orphans that have a call's mark or are among pids, with their descendants."""
    for _ in range(MAX_KILL_ROUNDS):
        parents, zombies = list_processes()
        candidates = [pid for pid, parent in parents.items() if parent in (worker, os.getpid()) and pid != worker]
        roots = [pid for pid in candidates if pid in pids or mark_of(pid) == number]
        alive = [pid for pid in roots + descendants(parents, roots) if pid not in zombies]
        if not alive:
            return
        for pid in alive:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(KILL_INTERVAL)


def signal_worker(worker: int, command: bytes, number: int) -> None:
    """Obeys a line of the lifeline. Python cannot handle a signal during os.system, so this also ends the command."""
    still_running = number > 0 and mark_of(worker) == number
    os.kill(worker, SIGNALS[command])
    if still_running:
        kill_call(worker, number, [])


def read_words(descriptor: int) -> list[bytes]:
    """Reads one line, without a buffer that select would overlook."""
    with open(descriptor, "rb", buffering=0, closefd=False) as file:
        return file.readline().split()


def watch(worker: int, control: int) -> None:
    """Reaps children and serves requests until the worker ends or the lifeline closes."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == worker:
            ending = f"exited with code {os.WEXITSTATUS(status)}"
            if os.WIFSIGNALED(status):
                ending = f"was killed by signal {os.WTERMSIG(status)} ({signal.strsignal(os.WTERMSIG(status))})"
            os.write(RESPONSES, json.dumps({"exit": ending}).encode())
            return
        ready = select.select([LIFELINE, control], [], [], 0.1)[0] if pid == 0 else []
        if control in ready:
            number, *pids = map(int, read_words(control))
            kill_call(worker, number, pids)
            os.write(control, b"\n")
        if LIFELINE in ready:
            if not (words := read_words(LIFELINE)):
                return
            signal_worker(worker, words[0], int(words[1]))


def supervise(worker: int, control: int, scratch: str) -> None:
    """Watches the worker, then kills everything that it started, removes its directory, and kills this process."""
    try:
        with contextlib.suppress(BrokenPipeError):
            watch(worker, control)
        while True:  # until wait finds no child; one may have forked since the listing
            for pid in descendants(list_processes()[0], [os.getpid()]):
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
    os.dup2(LIFELINE, CONTROL)  # keeps the number from the sockets
    own_end, worker_end = (end.detach() for end in socket.socketpair())
    os.dup2(worker_end, CONTROL)
    os.close(worker_end)
    if (worker := os.fork()) == 0:
        prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        os.execv(sys.executable, [sys.executable, *sys.argv[1:], scratch])
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # see survive_sigterm in worker.py
    supervise(worker, own_end, scratch)
