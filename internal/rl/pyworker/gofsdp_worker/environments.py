"""The life cycle of an environment's instances.

An instance is constructed when an episode finds no free one, and is reset for each episode. It is spoiled if a
call on it times out, or if its reset or get_reward fails, since it may then hold an unread reply or a dead
connection. A spoiled instance is released after its episode is scored, and all others when the run ends.
TRL's protocol has no close, so to release an instance is to run its __del__.
"""

from __future__ import annotations

import base64
import collections
import contextlib
import functools
import gc
import inspect
import io
import itertools
import json
import operator
import reprlib
import weakref
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from .channel import send
from .errors import RewardError, describe_failure
from .generators import seed_generators
from .messages import GetRewardRequest, LoadEnvironmentRequest, ResetRequest, Result, Start
from .rows import load_row
from .scheduler import Call, Scheduler
from .values import accepted_arguments, to_number

if TYPE_CHECKING:
    from .worker import Worker

MAX_RESETS = 2  # of one episode, each on another instance
IMAGE_MARK = "\ufdd2"  # a noncharacter around each image of a result; toolchat/results.go reads it
DONE_NAMES = ("done", "_done", "is_done", "terminated", "finished", "game_over")  # that init suggests


def image_url(part: Any) -> str | None:
    """Returns the data URL of a PIL image or of a content block with an image, or else None."""
    if isinstance(part, dict) and part.get("type") in ("image", "image_url") and part["type"] in part:
        part = part[part["type"]]
        if isinstance(part, dict):
            part = part.get("url")
    elif not type(part).__module__.startswith("PIL."):
        return None
    if hasattr(part, "save"):
        file = io.BytesIO()
        part.convert("RGBA" if "A" in part.mode else "RGB").save(file, "PNG", compress_level=1)
        part = file.getvalue()
    return "data:;base64," + base64.b64encode(part).decode() if isinstance(part, bytes) else str(part)


def block_text(part: Any) -> Any:
    return part.get("text") if isinstance(part, dict) and part.get("type") == "text" else None


def are_text_blocks(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(block_text(part), str) for part in value)


def to_text(value: Any, allows_images: bool) -> str | None:
    """Converts a result, which may be a list of content blocks. It returns None for an image that is not allowed."""
    parts = value if isinstance(value, list) else [value]
    urls = [None] if isinstance(value, dict) else [image_url(part) for part in parts]
    texts = [block_text(part) for part in parts]
    if all(url is None for url in urls):
        return ("".join(map(str, texts)) if are_text_blocks(value) else str(value)).replace(IMAGE_MARK, "")
    if not allows_images:
        return None
    content = ""
    for i, url in enumerate(urls):
        if url is None:
            content += str(parts[i] if texts[i] is None else texts[i]).replace(IMAGE_MARK, "")
        else:
            content += IMAGE_MARK + url.replace(IMAGE_MARK, "") + IMAGE_MARK
    return content


def methods_of(instance: Any) -> dict[str, Any]:
    """Returns the public methods in alphabetical order. It reads the class, so that no property is evaluated."""
    members = inspect.getmembers(type(instance), inspect.isfunction)
    return {name: getattr(instance, name) for name, _ in members if not name.startswith("_")}


def find_done_attribute(instance: Any) -> str:
    """Returns the name of an attribute that seems to end an episode, or "". It evaluates no property."""
    for name in DONE_NAMES:
        if isinstance(inspect.getattr_static(instance, name, None), (bool, property)):
            return name
    return ""


def run_finalizer(instance: Any) -> None:
    """Runs the __del__ of a live object. Unlike after a direct call, Python does not run it again."""
    import ctypes

    ctypes.pythonapi.PyObject_CallFinalizer(ctypes.py_object(instance))


def finalize(instances: list[Any]) -> None:
    """Removes the last instance of a list, and runs its __del__ even if a thread or a registry still refers to it."""
    try:
        reference = weakref.ref(instances[-1])
    except TypeError:  # it has __slots__
        run_finalizer(instances.pop())
        return
    instances.pop()
    if reference() is not None:
        gc.collect()  # also finalizes its members
    if (instance := reference()) is not None:
        run_finalizer(instance)


class Episode:
    """An episode, with its instance unless it could not be reset."""

    def __init__(self, index: int, start: Start) -> None:
        self.index, self.start = index, start
        self.instance: Any = None
        self.spoiled = False
        self.resets = 0
        self.calls: list[Call] = []  # of its instance's tools


class Reset(Call):
    """A call of reset. Its value is the observation."""

    def __init__(self, episode: Episode, request: ResetRequest, check: Callable[[Any], None]) -> None:
        super().__init__("reset", str(episode.start["seed"]), request["timeout"])
        self.allows_images = request["images"]
        self.episode, self.check = episode, check

    def succeed(self, value: Any) -> None:
        self.value = "" if value is None else to_text(value, self.allows_images)
        if self.value is None:
            raise RewardError("it returned an image; set train.grpo.max_episode_images, or return text")
        is_text = value is None or isinstance(value, str) or are_text_blocks(value)
        if not is_text and IMAGE_MARK not in self.value:
            raise RewardError("it returned {}; expected text or None", reprlib.repr(value))
        self.check(self.episode.instance)


class Environments:
    """The instances of environment_factory. A single factory has the key ""."""

    def __init__(self, worker: Worker, scheduler: Scheduler, request: LoadEnvironmentRequest) -> None:
        self.worker, self.scheduler = worker, scheduler
        name, value = worker.importer.import_object(request)
        self.by_column = isinstance(value, Mapping)
        self.factories = {str(key): value[key] for key in value} if self.by_column else {"": value}
        if not self.factories or not all(map(callable, self.factories.values())):
            expected = "a class, a function that returns an instance, or a dictionary of those"
            raise RewardError("{} is {}; name {}", name, reprlib.repr(value), expected)
        self.entry = request["function"]
        self.done_attribute = request["done_attribute"]
        self.may_fail = request["may_fail"]
        self.release_timeout = request["release_timeout"]
        self.seeds = (f"{request['instance_seed']} instance {n}" for n in itertools.count())
        self.free: dict[str, list[Any]] = {key: [] for key in self.factories}  # the instances that no episode has
        self.episodes: list[Episode] = []
        self.unreleased = 0
        self.printed: set[str] = set()  # the kinds of failure whose traceback is in the log
        self.warning = ""

    def count(self, change: int) -> None:
        """Keeps child.go informed, so that it can warn of abandoned instances even after it has killed this process."""
        self.unreleased += change
        send({"unreleased": self.unreleased})

    def construct_first(self, key: str) -> Any:
        """Returns a new free instance, from which the tools are read. The timeout of imports applies."""
        for attempts_left in reversed(range(MAX_RESETS)):
            seed_generators(next(self.seeds))
            try:
                self.free[key].append(self.factories[key]())
                break
            except Exception:
                if not attempts_left:
                    raise
        self.count(+1)
        instance = self.free[key][-1]
        if "reset" not in methods_of(instance):
            raise RewardError("{} has no method reset; add def reset(self, **row)", type(instance).__name__)
        return instance

    def release(self, instances: list[Any]) -> None:
        """Removes the last instance of a list, which must be the only reference of ours, and releases it."""
        if self.scheduler.stopping:
            return
        call = Call("__del__", None, self.release_timeout, protected=True)
        self.scheduler.complete(call, functools.partial(finalize, instances))
        if not call.timed_out:
            self.count(-1)

    def end_episode(self, episode: Episode) -> None:
        episode.calls.clear()  # they refer to the episode
        if episode.instance is None:
            return
        free = self.free[episode.start["factory"]]
        free.append(episode.instance)
        spoiled = episode.spoiled
        episode.instance, episode.spoiled = None, False
        if spoiled:
            self.release(free)

    def end_episodes(self) -> None:
        while self.episodes:  # in reverse, so that each episode's number gets the same instance again
            self.end_episode(self.episodes.pop())

    def release_all(self) -> None:
        self.end_episodes()
        for instances in self.free.values():
            for _ in range(len(instances)):
                self.release(instances)

    def instance(self, index: int) -> Any:
        if not 0 <= index < len(self.episodes) or self.episodes[index].instance is None:
            raise RewardError("episode {} has not been reset", index)
        return self.episodes[index].instance

    def is_done(self, instance: Any) -> bool:
        with contextlib.suppress(Exception):  # a property may need a server that has died
            return bool(self.done_attribute and operator.attrgetter(self.done_attribute)(instance))
        return False

    def check_done_attribute(self, instance: Any) -> None:
        if not (name := self.done_attribute):
            return
        owner = type(instance).__name__
        try:
            value = operator.attrgetter(name)(instance)
        except AttributeError:
            problem = f"has no attribute {name} after reset"
            if not self.by_column:
                raise RewardError(
                    "{} {}; set it to False there, or correct train.grpo.done_attribute", owner, problem
                ) from None
            self.warning = f"has an environment, {owner}, that {problem}, so train.grpo.done_attribute never ends it"
            return
        if callable(value):
            fix = "make it a property, or name an attribute in train.grpo.done_attribute"
            raise RewardError("{}.{} is a method, which is always true; {}", owner, name, fix)

    def failure_of(self, call: Call, timeout_key: str) -> Result | None:
        """Describes why an ended call failed. It raises a RewardError, which is a bug that no other instance cures."""
        error, call.error = call.error, None  # its traceback refers to the instance
        if call.timed_out:
            error = RewardError("no result after {:g} s; fix the method, or raise {}", call.timeout, timeout_key)
        elif error is None:
            return None
        elif isinstance(error, RewardError):
            raise error
        kind = f"{call.name} {type(error).__name__}"
        quiet = kind in self.printed
        self.printed.add(kind)
        return describe_failure(error, self.entry, self.worker.index, quiet)

    def row_of(self, start: Start, columns: list[str]) -> dict[str, Any]:
        row: dict[str, Any] = dict.fromkeys(columns) | load_row(start)
        if self.by_column:
            del row["environment"]
        prompt = json.loads(start["prompt"] or "null")
        if prompt and prompt != [{"role": "user", "content": ""}]:  # the placeholder of a row without a prompt
            row["prompt"] = prompt
        return row

    def start_reset(self, episode: Episode, request: ResetRequest) -> Call:
        """Gives an episode an instance, a new one for a retry. It returns the call of reset or a failed constructor."""
        key = episode.start["factory"]
        episode.resets += 1
        if self.free[key] and episode.resets == 1:
            episode.instance = self.free[key].pop()
        else:
            constructor = Call("__init__", next(self.seeds), request["timeout"], protected=True)
            self.scheduler.complete(constructor, self.factories[key])
            if constructor.value is not None and any(e.instance is constructor.value for e in self.episodes):
                raise RewardError("two episodes got the same instance, and would share its state; create one per call")
            episode.instance, constructor.value = constructor.value, None
            if episode.instance is not None:
                self.count(+1)
            if constructor.error or constructor.timed_out:
                return constructor
        row = self.row_of(episode.start, request["run"]["columns"] or [])
        call = Reset(episode, request, self.check_done_attribute)
        self.scheduler.start(call, lambda: episode.instance.reset(**accepted_arguments(episode.instance.reset, row)))
        return call

    def reset(self, request: ResetRequest) -> Result:
        """Ends all earlier episodes, and begins one for each start."""
        self.end_episodes()
        self.episodes = [Episode(i, start) for i, start in enumerate(request["starts"])]
        outcomes: list[Result] = [{} for _ in self.episodes]
        waiting = collections.deque(self.episodes)
        running: dict[Episode, Call] = {}
        while running or waiting and not self.scheduler.stopping:
            if waiting and not self.scheduler.stopping:
                episode = waiting.popleft()
                running[episode] = self.start_reset(episode, request)
            else:
                self.scheduler.advance()
            for episode in [episode for episode, call in running.items() if call.ended]:
                call, outcome = running.pop(episode), outcomes[episode.index]
                self.worker.index = episode.index
                failure = self.failure_of(call, "train.grpo.tool_timeout")
                if failure is None:
                    outcome["observation"] = call.value
                    continue
                episode.spoiled = True
                self.end_episode(episode)
                if episode.resets < MAX_RESETS:
                    outcome["retried"] = failure
                    waiting.appendleft(episode)
                else:
                    outcome["failure"] = failure
                    if not self.may_fail:
                        waiting.clear()
        found = (find_done_attribute(e.instance) for e in self.episodes if e.instance is not None)
        return {"episodes": outcomes, "doneAttribute": next(found, ""), "warning": self.warning}

    def get_reward(self, request: GetRewardRequest) -> Result:
        """Scores each episode once. It is never repeated on another instance, which would give a false 0."""
        values, outcomes = [], []
        for index, completion in enumerate(request["batch"]):
            self.worker.index = index
            method = methods_of(self.instance(completion["episode"])).get("get_reward")
            call = Call("get_reward", None, request["timeout"])
            if method:
                self.scheduler.complete(call, functools.partial(method, **accepted_arguments(method, {})))
            failure = self.failure_of(call, "train.grpo.reward_timeout")
            values.append(None if failure else to_number(call.value))
            outcomes.append({"failure": failure})
            if failure:
                self.episodes[completion["episode"]].spoiled = True
                if not self.may_fail:
                    break
        return {"values": values, "episodes": outcomes}
