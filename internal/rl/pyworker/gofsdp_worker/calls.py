"""Calls a function once per completion. Each call has its own timeout, which child.go enforces."""

from __future__ import annotations

import inspect
import time
from typing import TYPE_CHECKING, Any

from .channel import send
from .values import Arguments, Function, accepted_arguments

if TYPE_CHECKING:
    from .worker import Worker

MAX_CONCURRENT_CALLS = 64  # of one rank


def report_oldest(began: dict[int, float]) -> None:
    """Sends the running call that times out first. began has the start times by completion, in their order."""
    if began:
        index = next(iter(began))
        send({"oldest": {"index": index, "seconds": time.monotonic() - began[index]}})


def call_each(worker: Worker, function: Function, calls: list[Arguments]) -> list[Any]:
    """Runs synchronous calls in turn on the main thread, outside the event loop, and asynchronous ones together."""
    results = []
    for index, arguments in enumerate(calls):
        worker.index = index
        report_oldest({index: time.monotonic()})
        results.append(function(**accepted_arguments(function, arguments)))
    worker.index = None
    if any(map(inspect.isawaitable, results)):
        worker.wait_for(await_each(worker, results))
    return results


async def await_each(worker: Worker, results: list[Any]) -> None:
    """Replaces each awaitable with its value. The first failure sets worker.index, and cancels the others."""
    import asyncio

    waiting = (i for i, result in enumerate(results) if inspect.isawaitable(result))
    began: dict[int, float] = {}

    async def await_next() -> None:
        for i in waiting:
            began[i] = time.monotonic()
            report_oldest(began)
            try:
                results[i] = await results[i]
            except BaseException:
                if worker.index is None:
                    worker.index = i
                waiting.close()
                raise
            del began[i]
            report_oldest(began)

    tasks = [asyncio.ensure_future(await_next()) for _ in range(MAX_CONCURRENT_CALLS)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for unstarted in filter(inspect.iscoroutine, results):
            unstarted.close()
