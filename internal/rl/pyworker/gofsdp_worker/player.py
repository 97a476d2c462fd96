"""Runs the function of train.grpo.episode: on the scheduler if it is async, and otherwise on a thread per episode.

play.go polls this module. Each poll says which episodes wait for the model, whose time does not count.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
import reprlib
import resource
import time
import traceback
from typing import TYPE_CHECKING

from .caches import CacheWatch
from .client import Model
from .errors import RewardError, describe_failure
from .messages import Activity, LoadEpisodeRequest, PlayRequest, Result
from .processes import Leftovers
from .rows import load_row
from .scheduler import Call, Scheduler
from .senders import Senders
from .threads import Threads
from .values import signature, to_number

if TYPE_CHECKING:
    from .worker import Worker

POLL_INTERVAL = 0.05  # seconds
STOP_GRACE = 5.0  # seconds for an episode to clean up after the endpoint has ended it
BUSY_SHARE = 0.1  # of an interval in which threads must have run to count as computing; the machine may be loaded


def prepare_process() -> None:
    """Keeps clients from sending the keys to a proxy, and allows a connection for each episode."""
    hosts = filter(None, [os.environ.get("no_proxy") or os.environ.get("NO_PROXY"), "127.0.0.1"])
    if not (exempt := ",".join(hosts)).startswith("*,"):
        os.environ["no_proxy"] = os.environ["NO_PROXY"] = exempt
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in (65536, 10240, hard):
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, limit), hard))
            return


class EpisodeCall(Call):
    """An episode. Its deadline does not approach while it waits for the model."""

    def __init__(self, scheduler: Scheduler, model: Model, seed: str | None, timeout: float) -> None:
        self.scheduler, self.model = scheduler, model
        self.pending = False
        self.requests_at_stop: int | None = None  # set once the endpoint has ended it
        super().__init__("the episode", seed, timeout)

    @property
    def deadline(self) -> float:
        if self.pending and not self.timed_out and not self.scheduler.stopping:
            return self.scheduler.clock() + self.timeout
        return self._deadline

    @deadline.setter
    def deadline(self, value: float) -> None:
        self._deadline = value

    def update(self, activity: Activity, requests: int) -> None:
        if activity["stopped"] and self.requests_at_stop is None:
            self.requests_at_stop = requests
        if not self.timed_out:
            self.pending = activity["pending"] and not activity["stopped"]
            allowed = min(self.timeout, STOP_GRACE) if activity["stopped"] else self.timeout
            self.deadline = self.scheduler.clock() + allowed


class Player:
    def __init__(self, worker: Worker, scheduler: Scheduler, request: LoadEpisodeRequest) -> None:
        prepare_process()  # the module may create a client
        self.threads = Threads()  # likewise, it may import signal.signal
        self.senders = Senders()
        self.leftovers = Leftovers()
        self.cache = CacheWatch(request["model_name"])
        self.worker, self.scheduler = worker, scheduler
        self.options = request
        name, self.function = worker.importer.import_object(request)
        if inspect.isclass(self.function) or not callable(self.function):
            raise RewardError("{} is {}; name a function of (row, model)", name, reprlib.repr(self.function))
        try:
            signature(self.function).bind(None, None)
        except TypeError:
            raise RewardError("{} must take the two arguments (row, model)", name) from None
        self.is_async = any(map(inspect.iscoroutinefunction, (self.function, type(self.function).__call__)))
        self.running: dict[int, EpisodeCall] = {}
        self.polled = self.read_clocks()

    def start(self, request: PlayRequest) -> None:
        self.threads.begin_rollout()
        self.leftovers.begin_rollout()
        self.running = {}
        for index, player in enumerate(request["players"] or []):
            seed = str(player["seed"]) if self.is_async else None  # threads share the global generators
            self.running[index] = EpisodeCall(self.scheduler, Model(player, self.options), seed, request["timeout"])
        self.senders.begin_rollout({call.model.api_key.encode(): call for call in self.running.values()})
        self.polled = self.read_clocks()
        for index, player in enumerate(request["players"] or []):
            row = dict.fromkeys(request["run"]["columns"] or []) | load_row(player)
            call = self.running[index]
            function = functools.partial(self.function, row, call.model)
            self.scheduler.start(call, function if self.is_async else functools.partial(self.threads.run, function))

    def read_clocks(self) -> tuple[float, float]:
        """Returns the scheduler's time, and the CPU time of the other threads."""
        return self.scheduler.clock(), time.process_time() - time.thread_time()

    def discount_contention(self) -> None:
        """Divides the time in which threads computed among the episodes, since only one thread runs at a time."""
        before, self.polled = self.polled, self.read_clocks()
        elapsed = self.polled[0] - before[0]
        if self.polled[1] - before[1] > BUSY_SHARE * elapsed:
            working = [call for call in self.running.values() if not (call.pending or call.ended or call.timed_out)]
            for call in working:
                call.deadline += elapsed * (1 - 1 / len(working))

    def check_clients(self) -> None:
        """Raises a RewardError for a fault that spoils every rollout, however few episodes show it."""
        if self.senders.share_a_key():
            raise RewardError(
                "episodes sent requests with another episode's model.api_key, so their replies would train with "
                "its reward; give each episode its own client, and keep it out of globals and of dspy.configure"
            )
        if self.cache.has_hit:
            raise RewardError("DSPy took a reply from its cache instead of the model; pass cache=False to dspy.LM")

    def warnings(self) -> dict[str, str]:
        """Returns those about a rollout that has ended. Equal keys mean the same warning, also on other ranks."""
        found = self.threads.warnings()
        if count := self.leftovers.count_to_report():
            found[f"processes {count.bit_length()}"] = (
                f"has left {count} process{'es' * (count > 1)} running on a rank after the episodes' end; end each "
                "in a finally block, and start a shared server on import, since a timeout ends its episode's processes"
            )
        return found

    def outcome(self, index: int) -> Result:
        """Returns a playOutcome of play.go. It raises a RewardError, which is a bug in every episode."""
        call = self.running.pop(index)
        self.worker.index = index
        error = call.error
        details = ""
        if call.timed_out:
            fix = "fix the function, or raise train.grpo.tool_timeout"
            error = RewardError("it neither called the model nor returned for {:g} s; {}", call.timeout, fix)
        elif error is None:
            return {"index": index, "reward": to_number(call.value), "scores": dict(call.model._scores)}
        elif isinstance(error, RewardError):
            raise error
        else:
            details = "".join(traceback.format_exception(type(error), error, error.__traceback__))
        failure = describe_failure(error, self.options["function"], index, quiet=True)
        failure["message"] = failure["message"].replace(call.model.api_key, "REDACTED")
        return {"index": index, "failure": failure, "traceback": details.replace(call.model.api_key, "REDACTED")}

    def play(self, request: PlayRequest) -> Result:
        """Starts any new episodes, runs all for a moment, and reports those that have ended."""
        self.cache.install()
        if request["players"]:
            self.start(request)
        if not self.scheduler.stopping:
            self.discount_contention()
        for index, activity in request["activity"].items():
            call = self.running[int(index)]
            call.update(activity, self.senders.requests[call])
        for call in self.running.values():
            if call.requests_at_stop is not None and self.senders.requests[call] > call.requests_at_stop:
                call.deadline = min(call.deadline, self.scheduler.clock())  # it retries, and does not clean up
        if not any(call.ended for call in self.running.values()):
            timer = self.scheduler.call_later(min(POLL_INTERVAL, request["timeout"] / 4), self.scheduler.stop)
            self.scheduler.advance()
            timer.cancel()
        self.check_clients()
        ended = [index for index, call in self.running.items() if call.ended]
        played = [self.outcome(index) for index in ended]
        return {"played": played, "warnings": {} if self.running else self.warnings()}
