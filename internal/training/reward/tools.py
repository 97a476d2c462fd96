"""Runs tools and environments as TRL's GRPOTrainer does. worker.py loads this module when it needs it.

All code runs on the main thread, where a signal can interrupt it: synchronous tools one after another, and
asynchronous ones together while the worker waits for requests. A step is an uninterrupted run of one call's
code. The worker reports each step to child.go, which sends SIGUSR1 if the step outlasts the call's timeout.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import json
import reprlib
import signal
import time
from collections.abc import Callable, Mapping
from typing import Any

from gofsdp_toolschema import SchemaError, describe_tool

from __main__ import REQUESTS, RewardError, seed_generators, send, to_number

CANCEL_INTERVAL = 1.0  # seconds that a canceled call has to clean up before it is canceled again
MIN_STEP = 0.05  # seconds; shorter steps are not interrupted, since they may be asyncio's own code
CALL: contextvars.ContextVar[Call | None] = contextvars.ContextVar("call", default=None)  # tasks inherit it


class ToolTimeout(BaseException):
    """Interrupts a tool. It is no Exception, so that "except Exception" does not catch it."""


def to_text(value: Any) -> str | None:
    """Converts a result, which may be a list of content blocks. It returns None if there is an image."""
    parts = value if isinstance(value, list) else [value]
    blocks = [part for part in parts if isinstance(part, dict)] if isinstance(value, list) else []
    if any(type(part).__module__.startswith("PIL.") for part in parts):
        return None
    if any(block.get("type") in ("image", "image_url") and block["type"] in block for block in blocks):
        return None
    if len(blocks) == len(parts) > 0 and all(
        b.get("type") == "text" and isinstance(b.get("text"), str) for b in blocks
    ):
        return "".join(block["text"] for block in blocks)
    return str(value)


class Call:
    """One call of a tool. Its deadline is on Scheduler.clock."""

    def __init__(self, name: str, seed: str, timeout: float) -> None:
        self.name, self.seed, self.timeout = name, seed, timeout
        self.deadline = self.next_cancel = 0.0
        self.task: asyncio.Task[None] | None = None
        self.content: str | None = ""
        self.original: list[Any] | None = None  # the result, if it is a list
        self.failed = self.timed_out = False

    def succeed(self, value: Any) -> None:
        self.content, self.original = to_text(value), list(value) if isinstance(value, list) else None

    def running(self) -> bool:
        return self.task is not None and not self.task.done()

    def fail(self, error: BaseException) -> None:
        self.failed, self.content = True, str({"error": type(error).__name__})
        with contextlib.suppress(Exception):
            self.content = str({"error": str(error)})

    async def finish(self, awaitable: Any) -> None:
        try:
            seed_generators(self.seed)
            self.succeed(await awaitable)
        except BaseException as error:
            self.fail(error)

    def result(self, max_bytes: int) -> dict[str, Any]:
        if self.timed_out:
            self.fail(TimeoutError(f"Tool {self.name} timed out after {self.timeout:g} s."))
        if self.content is None:
            return {"image": True}
        too_long = len(self.content) > max_bytes or len(self.content.encode(errors="surrogatepass")) > max_bytes
        return {"content": "" if too_long else self.content, "failed": self.failed, "tooLong": too_long}


class Scheduler(asyncio.SelectorEventLoop):
    """The event loop. It charges each call for its own steps and for idle time, but not for other calls' steps."""

    def __init__(self) -> None:
        self.busy = 0.0  # seconds in all steps so far
        self.current: tuple[Call, float] | None = None  # the step's call, and when it may be interrupted
        self.turns: list[tuple[dict[str, Any], list[Call]]] = []  # the unanswered requests
        self.lists: dict[str, list[Any]] = {}  # the results that were lists, by their text
        super().__init__()

    def clock(self) -> float:
        return time.monotonic() - self.busy

    def interrupt(self, *_: object) -> None:
        if self.current and time.monotonic() >= self.current[1]:
            self.current[0].timed_out = True
            raise ToolTimeout

    def step(self, call: Call, function: Callable[..., object], *args: object) -> None:
        if not call.running():  # its first step, or one of a task that it left behind
            call.deadline = self.clock() + call.timeout
        remaining, start = call.deadline - self.clock(), time.monotonic()
        send({"step": {"tool": call.name, "remaining": remaining}})
        try:
            try:
                self.current = call, start + max(remaining, MIN_STEP)
                function(*args)
            finally:
                self.current = None
        except ToolTimeout:
            self.current = None  # the signal may have arrived just before the assignment above
        finally:
            duration = time.monotonic() - start
            self.busy += duration
            call.deadline -= duration
            send({"step": {}})

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Makes a step of each callback that belongs to a call. Tasks advance only through this method."""
        if call := context and context.get(CALL):
            return super().call_soon(self.step, call, callback, *args, context=context)
        return super().call_soon(callback, *args, context=context)

    def begin(self, call: Call, function: Any, arguments: str) -> None:
        """Runs a synchronous tool, or creates the task of an asynchronous one."""
        try:
            if function is None:
                raise LookupError(f"Tool {call.name} not found.")
            result = function(**json.loads(arguments or "{}"))
            if not inspect.isawaitable(result):
                call.succeed(result)
                return
            context = contextvars.copy_context()
            context.run(CALL.set, call)
            call.task = context.run(self.create_task, call.finish(result))
            call.task.add_done_callback(lambda _: self.stop())
        except BaseException as error:  # including SystemExit
            call.fail(error)

    def start_turn(self, request: dict[str, Any], tools: dict[str, Any]) -> None:
        calls = []
        for i, wanted in enumerate(request["calls"]):
            calls.append(call := Call(wanted["name"], f"{request['seed']} {i}", request["timeout"]))
            signal.signal(signal.SIGUSR1, self.interrupt)
            seed_generators(call.seed)
            self.step(call, self.begin, call, tools.get(call.name), wanted["arguments"])
        self.turns.append((request, calls))
        self.answer_finished_turns()

    def answer_finished_turns(self) -> None:
        turns, self.turns = self.turns, []
        for request, calls in turns:
            if any(call.running() for call in calls):
                self.turns.append((request, calls))
            else:
                results = [call.result(request["max_bytes"]) for call in calls]
                for i, call in enumerate(calls):
                    if call.original is not None and results[i].get("content"):
                        self.lists[results[i]["content"]] = call.original
                send({"id": request["id"], "results": results})

    def cancel_overdue_calls(self) -> float:
        """Returns the seconds until it must be called again."""
        delay = 3600.0
        for call in (call for _, calls in self.turns for call in calls):
            if call.task and call.running():
                if self.clock() >= max(call.deadline, call.next_cancel):
                    call.timed_out, call.next_cancel = True, self.clock() + CANCEL_INTERVAL
                    self.step(call, call.task.cancel)
                delay = min(delay, max(call.deadline, call.next_cancel) - self.clock())
        return delay

    def run_until_request(self) -> None:
        """Runs the asynchronous tools until the next request can be read."""
        readable = False

        def wake() -> None:
            nonlocal readable
            readable = True
            self.stop()

        self.add_reader(REQUESTS, wake)
        while not readable:
            timer = self.call_later(self.cancel_overdue_calls(), self.stop)
            with contextlib.suppress(SystemExit, KeyboardInterrupt):  # from a tool's own task, which also keeps it
                self.run_forever()
            timer.cancel()
            self.answer_finished_turns()
        self.remove_reader(REQUESTS)


def methods_of(instance: Any) -> dict[str, Any]:
    """Returns the public methods in alphabetical order. It reads the class, so that no property is evaluated."""
    members = inspect.getmembers(type(instance), inspect.isfunction)
    return {name: getattr(instance, name) for name, _ in members if not name.startswith("_")}


def describe(name: str, function: Any) -> Any:
    try:
        return describe_tool(name, function)
    except SchemaError as error:
        raise RewardError("the tool {} cannot be described to the model: {}", name, error) from None


class Toolbox:
    """The standalone tools, and the environments with their instances."""

    def __init__(self, worker: Any) -> None:
        self.worker, self.scheduler = worker, Scheduler()
        self.tools: dict[str, Any] = {}
        self.factories: dict[str, Any] = {}  # a single factory has the name ""
        self.by_column = False
        self.free: dict[str, list[Any]] = {}  # the instances of each factory that no episode has
        self.episodes: list[tuple[str, Any]] = []  # the factory's name and the instance
        self.scored = False  # since the last call

    def tools_of(self, instance: Any) -> dict[str, Any]:
        methods = {name: m for name, m in methods_of(instance).items() if name not in ("reset", "get_reward")}
        for name in methods.keys() & self.tools.keys():
            raise RewardError("its method {} has the name of a tool in train.grpo.tools; rename one of them", name)
        return self.tools | methods

    def schemas(self, tools: dict[str, Any]) -> str:
        return json.dumps([describe(name, function) for name, function in tools.items()], ensure_ascii=False)

    def load_tool(self, request: dict[str, Any]) -> dict[str, Any]:
        name, function = self.worker.import_object(request)
        if not inspect.isroutine(function):
            raise RewardError("{} is {}; name a function, or use environment_factory", name, reprlib.repr(function))
        if function.__name__ in self.tools:
            raise RewardError("another tool is also named {}; rename or remove one of them", function.__name__)
        tools = self.tools | {function.__name__: function}
        schemas, self.tools = self.schemas(tools), tools
        return {"schemas": {"": schemas}}

    def load_environment(self, request: dict[str, Any]) -> dict[str, Any]:
        name, value = self.worker.import_object(request)
        self.by_column = isinstance(value, Mapping)
        self.factories = {str(key): value[key] for key in value} if self.by_column else {"": value}
        if not self.factories or not all(map(callable, self.factories.values())):
            expected = "a class, a function that returns an instance, or a dictionary of those"
            raise RewardError("{} is {}; name {}", name, reprlib.repr(value), expected)
        schemas, has_reward = {}, False
        for key, factory in self.factories.items():
            self.free[key] = [instance := factory()]
            if "reset" not in (methods := methods_of(instance)):
                raise RewardError("{} has no method reset; add def reset(self, **row)", type(instance).__name__)
            schemas[key], has_reward = self.schemas(self.tools_of(instance)), has_reward or "get_reward" in methods
        return {"schemas": schemas, "byColumn": self.by_column, "hasReward": has_reward}

    def reset(self, request: dict[str, Any]) -> dict[str, Any]:
        """Binds the next episode to an instance. Episode 0 first frees the instances of all earlier episodes."""
        while len(self.episodes) > request["episode"]:
            key, instance = self.episodes.pop()
            self.free[key].append(instance)
        key, start = request["factory"], request["batch"][0]
        seed_generators(str(request["seed"]))
        instance = self.free[key].pop() if self.free[key] else self.factories[key]()
        self.episodes.append((key, instance))
        row = dict.fromkeys(request["run"].get("columns", [])) | json.loads(start["row"] or "{}")
        if self.by_column:
            del row["environment"]
        prompt = json.loads(start["prompt"] or "null")
        if prompt and prompt != [{"role": "user", "content": ""}]:  # the placeholder of a row without a prompt
            row["prompt"] = prompt
        seed_generators(str(request["seed"]))  # again, so that a new instance draws what a reused one does
        observation = self.worker.invoke(instance.reset, row)
        if (text := "" if observation is None else to_text(observation)) is None:
            raise RewardError("it returned an image, which is not supported; put images in the rows' prompts")
        if not isinstance(observation, (str, list, type(None))):
            raise RewardError("it returned {}; expected text or None", reprlib.repr(observation))
        return {"observation": text}

    def instance(self, episode: int) -> Any:
        if not 0 <= episode < len(self.episodes):
            raise RewardError("episode {} has not been reset", episode)
        return self.episodes[episode][1]

    def restore_lists(self, completions: list[Any]) -> None:
        """Gives rewards a result that was a list as that list, as TRL does. The model saw its text."""
        for message in (m for messages in completions if isinstance(messages, list) for m in messages):
            if message["role"] == "tool":
                message["content"] = self.scheduler.lists.get(message["content"], message["content"])

    def call(self, request: dict[str, Any]) -> None:
        if self.scored or not self.worker.functions:  # no reward will read the earlier lists
            self.scored, self.scheduler.lists = False, {}
        tools = self.tools_of(self.instance(request["episode"])) if self.factories else self.tools
        self.scheduler.start_turn(request, tools)

    def get_reward(self, request: dict[str, Any]) -> dict[str, Any]:
        values = []
        for self.worker.index, completion in enumerate(request["batch"]):
            method = methods_of(self.instance(completion["episode"])).get("get_reward")
            values.append(method and to_number(self.worker.invoke(method, {})))
        return {"values": values}
