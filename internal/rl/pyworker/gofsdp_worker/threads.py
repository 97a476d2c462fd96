"""Runs a plain episode function on a thread, and finds what does not work there."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import ctypes
import inspect
import pickle
import random
import signal
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from types import ModuleType
from typing import Any

from .errors import Interrupted, RewardError
from .generators import save_generators

MAX_HUNG_THREADS = 256
RANDOM_FUNCTIONS = "seed random randint randrange choice choices sample shuffle uniform gauss getrandbits".split()
# These draw only identifiers and the delays of retries.
CLIENT_PACKAGES = {"aiohttp", "anyio", "backoff", "dspy", "litellm", "openai", "opentelemetry", "tenacity", "urllib3"}


def array_generators() -> list[bytes]:
    """Returns the states of NumPy's and PyTorch's global generators."""
    return [pickle.dumps(state.tolist() if hasattr(state, "tolist") else state) for _, state in save_generators()[1:]]


class Threads:
    """The threads of one worker's episodes."""

    def __init__(self) -> None:
        self.hung: list[threading.Thread] = []
        self.states: list[bytes] = []  # from array_generators, before the rollout
        self.has_run = False
        self.places: dict[str, str] = {}  # by watched module: where a thread has first called it
        self.watch(signal, "signal")
        for name in RANDOM_FUNCTIONS:
            self.watch(random, name)

    def watch(self, module: ModuleType, name: str) -> None:
        original = getattr(module, name)
        main_thread = threading.get_ident()

        def note_thread(*args: object, **kwargs: object) -> object:
            if threading.get_ident() != main_thread and module.__name__ not in self.places:
                caller = sys._getframe(1)
                package = str(caller.f_globals.get("__name__")).partition(".")[0]
                if module is signal or package not in CLIENT_PACKAGES:
                    self.places[module.__name__] = f"{caller.f_code.co_filename}, line {caller.f_lineno}"
            return original(*args, **kwargs)

        note_thread.__module__ = module.__name__  # so that it can be pickled
        note_thread.__name__ = note_thread.__qualname__ = name
        setattr(module, name, note_thread)

    def begin_rollout(self) -> None:
        self.hung = [thread for thread in self.hung if thread.is_alive()]
        if len(self.hung) > MAX_HUNG_THREADS:
            raise RewardError("{} of its threads hang; give its blocking calls a time limit", len(self.hung))
        self.states = array_generators()

    def warnings(self) -> dict[str, str]:
        """Returns those that apply to the rollout, by their kind. Outside threads, each episode has its own state."""
        found = {}
        if self.has_run and array_generators()[: len(self.states)] != self.states:
            self.places.setdefault("random", "NumPy's or PyTorch's")
        if place := self.places.get("random"):
            found["generator"] = (
                f"uses a global random number generator on threads ({place}), which share it, so the members of a "
                "group may get different tasks; use an async def without threads, or random.Random(model.seed)"
            )
        if place := self.places.get("signal"):
            found["signal"] = (
                f"calls signal.signal on a thread ({place}), where it raises ValueError; if that is caught, the reward "
                "may be wrong; use an async def, and run that code outside any thread"
            )
        return found

    async def run(self, function: Callable[[], Any]) -> Any:
        self.has_run = True
        result: Future[Any] = Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            with contextlib.suppress(Interrupted):
                try:
                    result.set_result(function())
                except (StopIteration, SystemExit) as error:  # asyncio would not pass these on
                    result.set_exception(RuntimeError(repr(error)))
                except Exception as error:
                    result.set_exception(error)

        thread = threading.Thread(target=contextvars.copy_context().run, args=(run,), daemon=True)
        thread.start()
        try:
            value = await asyncio.wrap_future(result)
        finally:
            if not result.done():  # this ends a loop, but not a blocking call
                ctypes.pythonapi.PyThreadState_SetAsyncExc(
                    ctypes.c_ulong(thread.ident or 0), ctypes.py_object(Interrupted)
                )
                self.hung.append(thread)
        return await value if inspect.isawaitable(value) else value
