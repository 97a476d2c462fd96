"""Runs the user's tools and environment methods with timeouts.

All code runs on the main thread, where a signal can interrupt it: synchronous calls one after another, and
asynchronous ones together. A step is an uninterrupted run of one call's code. The worker reports each step to
child.go, which has SIGUSR1 sent if the step outlasts the call's timeout.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import itertools
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .channel import REQUESTS, send
from .errors import Interrupted
from .generators import States, save_generators, seed_generators
from .processes import kill_processes, observe_subprocesses
from .proctable import set_mark

CANCEL_INTERVAL = 1.0  # seconds that a canceled call has to clean up before it is canceled again
MIN_STEP = 0.05  # seconds; shorter steps are not interrupted, since they may be asyncio's own code
CALL: contextvars.ContextVar[Call | None] = contextvars.ContextVar("call", default=None)  # tasks inherit it


class Call:
    """One call of the user's code. Its deadline is on Scheduler.clock.

    A call with a seed has its own state of the global generators. One without continues their current state.
    A protected call is not interrupted when the run stops, since that would leak what it acquires or releases.
    """

    numbers = itertools.count(1)

    def __init__(self, name: str, seed: str | None, timeout: float, protected: bool = False) -> None:
        self.number, self.protected = next(self.numbers), protected
        self.name, self.seed, self.timeout = name, seed, timeout
        self.deadline = self.next_cancel = 0.0
        self.task: asyncio.Task[None] | None = None
        self.generators: States = []  # their states between its steps
        self.children: list[subprocess.Popen[Any]] = []
        self.older_threads = threading.enumerate()
        self.ended = self.timed_out = False
        self.value: Any = None
        self.error: BaseException | None = None

    def succeed(self, value: Any) -> None:
        """Takes the result. Like fail, it runs within the timeout, so a subclass may call the user's code in it."""
        self.value = value

    def fail(self, error: BaseException) -> None:
        self.error = error

    async def finish(self, awaitable: Any) -> None:
        try:
            self.succeed(await awaitable)
        except BaseException as error:
            self.fail(error)


class Scheduler(asyncio.SelectorEventLoop):
    """The event loop. It charges each call for its own steps and for idle time, but not for other calls' steps."""

    def __init__(self) -> None:
        self.busy = 0.0  # seconds in all steps so far
        self.current: Call | None = None  # whose step is running
        self.interrupt_at = 0.0  # from when that step may be interrupted, on time.monotonic
        self.active: list[Call] = []  # the asynchronous calls that have not ended
        self.stopping = False  # the rank has abandoned its requests, so no call begins
        self.killing = False
        super().__init__()
        observe_subprocesses(self.adopt)

    def clock(self) -> float:
        return time.monotonic() - self.busy

    def adopt(self, child: subprocess.Popen[Any]) -> None:
        """Assigns a new process to its call. On another thread than the main one, that need not be the current call."""
        call, thread = self.current, threading.current_thread()
        if thread is not threading.main_thread():
            call = CALL.get() or (call if call and thread not in call.older_threads else None)
            set_mark(child.pid, call.number if call else 0)
        if call and not call.ended:
            call.children.append(child)

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
        """Tells a thread which call it works for, as asyncio.to_thread does."""
        if executor is None or isinstance(executor, ThreadPoolExecutor):
            return super().run_in_executor(executor, contextvars.copy_context().run, func, *args)
        return super().run_in_executor(executor, func, *args)

    def time_out(self, call: Call) -> None:
        """Marks a call that is about to be interrupted, and kills its processes, for which it may be waiting."""
        if call.ended:  # only a task that it left behind is overdue
            return
        call.timed_out = True
        self.kill(call)

    def kill(self, call: Call) -> None:
        start = time.monotonic()
        try:
            self.killing = True
            kill_processes(call.number, call.children)
        finally:
            self.killing = False
        if not self.current:  # as for a step, other calls are not charged
            self.busy += time.monotonic() - start

    def interrupt(self, *_: object) -> None:
        if self.current and not self.killing and time.monotonic() >= self.interrupt_at:
            self.time_out(self.current)
            raise Interrupted

    def abandon_calls(self) -> None:
        """Makes all calls overdue, and refuses new ones. It is called by a signal handler."""
        self.stopping = True
        for call in self.active:
            call.deadline = min(call.deadline, self.clock())
        if self.is_running():  # wakes advance, but is harmless to a reward that runs the loop
            self.call_soon_threadsafe(self.cancel_overdue_calls, context=contextvars.Context())
        if self.current and not self.current.protected:
            self.interrupt_at = 0.0
            self.interrupt()

    def step(self, call: Call, function: Callable[..., object], *args: object) -> None:
        if self.current:  # a synchronous call runs this loop itself, so the time is that call's
            function(*args)
            return
        if call.ended or not call.task:  # a step of a task that it left behind, or its first one
            call.deadline = self.clock() + call.timeout
        number = 0 if call.ended else call.number
        remaining, start = call.deadline - self.clock(), time.monotonic()
        self.interrupt_at = start + max(remaining, MIN_STEP)
        for restore, state in call.generators:
            restore(state)
        set_mark(0, number)
        send({"step": {"tool": call.name, "call": number, "protected": call.protected, "remaining": remaining}})
        try:
            try:
                self.current = call
                function(*args)
            finally:
                self.current = None
        except Interrupted:
            self.current = None  # the signal may have arrived just before the assignment above
        finally:
            set_mark(0, 0)
            duration = time.monotonic() - start
            self.busy += duration
            call.deadline -= duration
            if call.task and not call.ended and call.seed is not None:
                call.generators = save_generators()
            send({"step": {}})

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Makes a step of each callback that belongs to a call. Tasks advance only through this method."""
        if call := context and context.get(CALL):
            return super().call_soon(self.step, call, callback, *args, context=context)
        return super().call_soon(callback, *args, context=context)

    def start(self, call: Call, function: Callable[[], Any]) -> None:
        """Runs a synchronous function to its end, or creates the task of an asynchronous one."""
        if self.stopping:
            call.timed_out = True
        else:
            signal.signal(signal.SIGUSR1, self.interrupt)  # the user's code may have replaced it
            if call.seed is not None:
                seed_generators(call.seed)
            self.step(call, self.first_step, call, function)
        if call.task:
            self.active.append(call)
        else:
            self.end(call)

    def first_step(self, call: Call, function: Callable[[], Any]) -> None:
        if self.stopping and not call.protected:  # since start has looked
            call.timed_out = True
            return
        try:
            result = function()
            if not inspect.isawaitable(result):
                call.succeed(result)
                return
            context = contextvars.copy_context()
            context.run(CALL.set, call)
            call.task = context.run(self.create_task, call.finish(result))
            call.task.add_done_callback(lambda _: self.stop())
        except BaseException as error:  # including SystemExit
            call.fail(error)

    def end(self, call: Call) -> None:
        if call.timed_out:
            self.kill(call)  # it may have started more since it was interrupted
            if not call.task:  # asyncio reaps its own
                for child in call.children:
                    child.poll()
        call.ended = True
        call.children, call.generators, call.older_threads = [], [], []

    def cancel_overdue_calls(self) -> float:
        """Returns the seconds until it must be called again."""
        delay = 3600.0
        for call in self.active:
            if not call.task or call.task.done():  # while other code ran the loop
                delay = 0.0
            elif self.clock() >= max(call.deadline, call.next_cancel):
                call.next_cancel = self.clock() + CANCEL_INTERVAL
                self.time_out(call)
                self.step(call, call.task.cancel)
            delay = min(delay, max(call.deadline, call.next_cancel) - self.clock())
        return delay

    def advance(self) -> None:
        """Runs the asynchronous calls until one ends or is overdue, or until something else stops the loop."""
        timer = self.call_later(self.cancel_overdue_calls(), self.stop)
        with contextlib.suppress(SystemExit, KeyboardInterrupt):  # from a call's own task, which also keeps it
            self.run_forever()
        timer.cancel()
        for call in self.active:
            if call.task and call.task.done():
                self.end(call)
        self.active = [call for call in self.active if not call.ended]

    def complete(self, call: Call, function: Callable[[], Any]) -> None:
        """Starts a call, and waits for its end."""
        self.start(call, function)
        while not call.ended:
            self.advance()

    def run_until_request(self, on_progress: Callable[[], None]) -> None:
        """Runs the asynchronous calls until the next request can be read."""
        readable = False

        def wake() -> None:
            nonlocal readable
            readable = True
            self.stop()

        self.add_reader(REQUESTS, wake)
        while not readable:
            self.advance()
            on_progress()
        self.remove_reader(REQUESTS)
