"""Offers tools and environments as TRL's GRPOTrainer does."""

from __future__ import annotations

import atexit
import contextlib
import functools
import inspect
import json
import reprlib
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from . import messages
from .channel import respond
from .environments import IMAGE_MARK, Environments, Episode, methods_of, to_text
from .errors import RewardError
from .messages import Result
from .scheduler import Call, Scheduler
from .toolschema import SchemaError, describe_tool
from .values import Function

if TYPE_CHECKING:
    from .player import Player
    from .worker import Worker


class Turn:
    """The calls of one turn of an episode."""

    def __init__(self, request_id: int, request: messages.CallRequest, is_done: Callable[[], bool]) -> None:
        self.request_id = request_id
        self.request = request
        self.is_done = is_done
        self.calls: list[ToolCall] = []
        self.done = False  # the environment has ended the episode


class ToolCall(Call):
    def __init__(self, name: str, seed: str, turn: Turn, episode: Episode | None) -> None:
        super().__init__(name, seed, turn.request["timeout"])
        self.turn = turn
        self.episode = episode  # None unless the tool is a method of its instance
        self.content: str | None = ""
        self.original: list[Any] | None = None  # the result, if it is a list
        self.failed = False

    def check_instance(self) -> None:
        """Fails once a call on the same instance has timed out, since this call could get its late reply."""
        if self.episode and any(call.timed_out for call in self.episode.calls):
            raise RuntimeError("The environment is unavailable, because a call timed out.")

    def invoke(self, function: Function | None, arguments: str) -> Any:
        if self.turn.done:
            return "Not run, because the episode has ended."
        if function is None:
            raise LookupError(f"Tool {self.name} not found.")
        self.check_instance()
        if self.episode:
            self.episode.calls.append(self)
        return function(**json.loads(arguments or "{}"))

    def succeed(self, value: Any) -> None:
        self.check_instance()  # an asynchronous call may have begun before the timeout
        self.content = to_text(value, self.turn.request["images"])
        self.original = list(value) if isinstance(value, list) and IMAGE_MARK not in (self.content or "") else None
        self.turn.done = self.turn.done or self.turn.is_done()

    def fail(self, error: BaseException) -> None:
        self.failed, self.content = True, str({"error": type(error).__name__})
        with contextlib.suppress(Exception):
            self.content = str({"error": str(error)})
        if not self.timed_out:
            self.turn.done = self.turn.done or self.turn.is_done()

    def result(self) -> Result:
        if self.timed_out:
            self.fail(TimeoutError(f"Tool {self.name} timed out after {self.timeout:g} s."))
        if self.content is None:
            return {"image": True}
        max_bytes = self.turn.request["max_bytes"]
        text = "".join(self.content.split(IMAGE_MARK)[::2])
        too_long = len(text) > max_bytes or len(text.encode(errors="surrogatepass")) > max_bytes
        return {"content": "" if too_long else self.content, "failed": self.failed, "tooLong": too_long}


def describe(name: str, function: Function) -> Result:
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise RewardError("the tool {} is a generator, whose code a call would not run; return its result", name)
    try:
        return describe_tool(name, function)
    except SchemaError as error:
        raise RewardError("the tool {} cannot be described to the model: {}", name, error) from None


def run_exit_handlers() -> None:
    """Runs the atexit handlers now, where they have a timeout, and before any thread can block the exit."""
    if multiprocessing := sys.modules.get("multiprocessing.util"):
        atexit.unregister(multiprocessing._exit_function)  # it would wait for pools, which stop only at the exit
    atexit._run_exitfuncs()
    if multiprocessing:
        atexit.register(multiprocessing._exit_function)


class Toolbox:
    """Handles the requests for the standalone tools and the environments."""

    def __init__(self, worker: Worker) -> None:
        self.worker, self.scheduler = worker, Scheduler()
        self.tools: dict[str, Function] = {}
        self.environments: Environments | None = None
        self.player: Player | None = None
        self.turns: list[Turn] = []  # the unanswered ones
        self.lists: dict[str, list[Any]] = {}  # the results that were lists, by their text
        self.scored = False  # since the last call
        self.releasing = False

    def tools_of(self, instance: Any) -> dict[str, Function]:
        methods = {name: m for name, m in methods_of(instance).items() if name not in ("reset", "get_reward")}
        for name in methods.keys() & self.tools.keys():
            raise RewardError("its method {} has the name of a tool in train.grpo.tools; rename one of them", name)
        return self.tools | methods

    def schemas(self, tools: dict[str, Function]) -> str:
        return json.dumps([describe(name, function) for name, function in tools.items()], ensure_ascii=False)

    def load_tool(self, request: messages.LoadToolRequest) -> Result:
        name, function = self.worker.importer.import_object(request)
        if not inspect.isroutine(function) or not hasattr(function, "__name__"):  # a partial has no name
            raise RewardError("{} is {}; name a function, or use environment_factory", name, reprlib.repr(function))
        if function.__name__ in self.tools:
            raise RewardError("another tool is also named {}; rename or remove one of them", function.__name__)
        tools = self.tools | {function.__name__: function}
        schemas, self.tools = self.schemas(tools), tools
        return {"schemas": {"": schemas}}

    def load_environment(self, request: messages.LoadEnvironmentRequest) -> Result:
        self.environments = Environments(self.worker, self.scheduler, request)
        schemas, has_reward = {}, False
        for key in self.environments.factories:
            instance = self.environments.construct_first(key)
            if self.environments.done_attribute in methods_of(instance):
                self.environments.check_done_attribute(instance)  # before the method is described as a tool
            schemas[key] = self.schemas(self.tools_of(instance))
            has_reward = has_reward or "get_reward" in methods_of(instance)
        return {"schemas": schemas, "byColumn": self.environments.by_column, "hasReward": has_reward}

    def load_episode(self, request: messages.LoadEpisodeRequest) -> None:
        from .player import Player  # it needs ctypes, which some builds of Python lack

        self.player = Player(self.worker, self.scheduler, request)

    def play(self, request: messages.PlayRequest) -> Result:
        assert self.player, "load_episode comes first"
        return self.player.play(request)

    def reset(self, request: messages.ResetRequest) -> Result:
        assert self.environments, "load_environment comes first"
        return self.environments.reset(request)

    def get_reward(self, request: messages.GetRewardRequest) -> Result:
        assert self.environments, "load_environment comes first"
        return self.environments.get_reward(request)

    def restore_lists(self, completions: list[Any]) -> None:
        """Gives rewards a result that was a list as that list, as TRL does. The model saw its text."""
        for message in (m for completion in completions if isinstance(completion, list) for m in completion):
            if message["role"] == "tool" and isinstance(message["content"], str):
                message["content"] = self.lists.get(message["content"], message["content"])

    def call(self, request_id: int, request: messages.CallRequest) -> None:
        """Starts the calls of a turn. answer_finished_turns sends the response."""
        if self.scored or not (self.worker.rewards or self.worker.advantages):  # no reward will read the earlier lists
            self.scored, self.lists = False, {}
        environments, episode = self.environments, request["episode"]
        tools = self.tools_of(environments.instance(episode)) if environments else self.tools

        def is_done() -> bool:
            return bool(environments and environments.is_done(environments.instance(episode)))

        turn = Turn(request_id, request, is_done)
        for i, wanted in enumerate(request["calls"]):
            owner = environments.episodes[episode] if environments and wanted["name"] not in self.tools else None
            call = ToolCall(wanted["name"], f"{request['seed']} {i}", turn, owner)
            turn.calls.append(call)
            self.scheduler.start(call, functools.partial(call.invoke, tools.get(call.name), wanted["arguments"]))
        self.turns.append(turn)
        self.answer_finished_turns()

    def answer_finished_turns(self) -> None:
        turns, self.turns = self.turns, []
        for turn in turns:
            if all(call.ended for call in turn.calls):
                self.answer(turn)
            else:
                self.turns.append(turn)

    def answer(self, turn: Turn) -> None:
        results = [call.result() for call in turn.calls]
        for i, call in enumerate(turn.calls):
            if call.original is not None and results[i].get("content"):
                self.lists[results[i]["content"]] = call.original
            if call.timed_out and self.environments:
                self.environments.episodes[turn.request["episode"]].spoiled = True
        respond(turn.request_id, {"results": results, "done": turn.done})

    def run_until_request(self) -> None:
        self.scheduler.run_until_request(self.answer_finished_turns)

    def abandon_requests(self) -> None:
        if not self.releasing:  # the signal may arrive after the request to release
            self.scheduler.abandon_calls()

    def release(self, request: messages.ReleaseRequest) -> Result:
        """Ends the running calls, releases all instances and runs the atexit handlers. It is the last request."""
        self.releasing = True
        self.scheduler.abandon_calls()
        while self.scheduler.active:
            self.scheduler.advance()
        self.scheduler.stopping, self.turns = False, []
        handlers = 1  # each instance may have registered one
        if self.environments:
            handlers += self.environments.unreleased
            self.environments.release_all()
        call = Call("atexit", None, handlers * request["timeout"])
        self.scheduler.complete(call, run_exit_handlers)
        if call.timed_out:
            return {"warning": f"had atexit handlers that were interrupted after {call.timeout:g} s"}
        return {}
