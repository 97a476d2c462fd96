"""Calls a reward function as the trainer for which it was written does."""

from __future__ import annotations

import contextlib
import inspect
import json
import linecache
import math
import re
import reprlib
import sys
from collections.abc import Callable, Iterator, Mapping
from types import ModuleType, SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple

from .calls import call_each
from .errors import RewardError, describe_exception
from .importer import find_object
from .messages import BatchRequest, Completion, LoadRewardRequest, Result, ScoreRequest
from .rows import load_row
from .values import Arguments, Function, signature, to_list
from .wrappers import describe_wrapper

if TYPE_CHECKING:
    from .worker import Worker

REPLY_PARAMETERS = {"completions", "completion_ids", "environments"}  # TRL's arguments that depend on the reply
# The quoted start of an assistant's turn, as text or as a regular expression.
REPLY_HEADER = re.compile(r"""["'](Assistant:|<\\?\|im_start\\?\|>assistant)""")


class Message(dict[str, Any]):
    """Records that a function has looked into a message, which one that expects text never does."""

    was_read = False

    def __getitem__(self, key: str) -> Any:
        Message.was_read = True
        return super().__getitem__(key)

    def get(self, key: str, default: Any = None) -> Any:
        return self[key] if key in self else default

    def __iter__(self) -> Iterator[str]:  # with this, a copy calls __getitem__
        return super().__iter__()

    def items(self) -> Any:  # json.dumps calls it
        Message.was_read = True
        return super().items()


class Messages(list[dict[str, Any]]):
    """A completion whose row has no chat as its prompt, so a reward may expect text. A list would find none in it."""

    def __contains__(self, item: object) -> bool:
        return self.count(item) > 0

    def count(self, item: Any) -> int:
        if isinstance(item, str):
            raise TypeError('a completion is a list of messages here; search completion[-1]["content"]')
        return super().count(item)


def to_completion(completion: Completion, prompt: Any, row: dict[str, Any]) -> Any:
    """Returns a completion in TRL's form: text after a plain prompt, and otherwise messages."""
    if completion["messages"]:
        return json.loads(completion["messages"])
    if isinstance(prompt, str):
        return completion["text"]
    reply = [{"role": "assistant", "content": completion["text"]}]
    return reply if isinstance(row.get("prompt"), list) else Messages(reply)


def trl_arguments(worker: Worker, request: BatchRequest) -> Arguments:
    """Follows GRPOTrainer._calculate_rewards."""
    batch, run = request["batch"], request["run"]
    rows = [load_row(c) for c in batch]
    columns = dict.fromkeys([*(run["columns"] or []), *(name for row in rows for name in row)])
    arguments: Arguments = {
        name: [row.get(name) for row in rows] for name in columns if name not in ("prompt", "completion")
    }
    prompts = [json.loads(c["prompt"]) for c in batch]
    arguments.update(
        prompts=prompts,
        completions=[to_completion(c, prompts[i], rows[i]) for i, c in enumerate(batch)],
        completion_ids=[c["ids"] or [] for c in batch],
        trainer_state=SimpleNamespace(
            global_step=request["step"],
            max_steps=run["steps"],
            epoch=request["step"] / (run["steps_per_epoch"] or math.inf),
            num_train_epochs=math.ceil(run["steps"] / (run["steps_per_epoch"] or math.inf)),
            is_world_process_zero=request["rank"] == 0,
            is_local_process_zero=request["rank"] == 0,
            log_history=[],
        ),
        log_extra=worker.log.log_extra,
        log_metric=worker.log.log_metric,
    )
    if worker.toolbox:
        worker.toolbox.restore_lists(arguments["completions"])
    if worker.toolbox and worker.toolbox.environments and not run["episodes_ended"]:
        arguments["environments"] = [worker.toolbox.environments.instance(c["episode"]) for c in batch]
    return arguments


def as_text(prompt: Any) -> Any:
    """Returns the text of a prompt's last message, which is what a row without a chat holds."""
    content = prompt[-1].get("content") if isinstance(prompt, list) and prompt else None
    return content if isinstance(content, str) else prompt


def text_arguments(worker: Worker, request: ScoreRequest) -> Arguments:
    """Is trl_arguments with strings for the rows that have no chat as their prompt, as TRL would pass."""
    arguments = trl_arguments(worker, request)
    for i, completion in enumerate(arguments["completions"]):
        if isinstance(completion, Messages):
            arguments["completions"][i] = as_text(completion)
            arguments["prompts"][i] = as_text(arguments["prompts"][i])
    return arguments


def swift_arguments(worker: Worker, request: ScoreRequest) -> Arguments:
    """Follows swift/rl_core/grpo_algorithm.py and OnPolicySample.to_reward_row. TRL's other arguments remain."""
    arguments, batch = trl_arguments(worker, request), request["batch"]
    chats = []
    for i, prompt in enumerate(arguments["prompts"]):
        history = [{"role": "user", "content": prompt}] if isinstance(prompt, str) else prompt
        turns = arguments["completions"][i] if batch[i]["messages"] else []
        last = max((k for k, turn in enumerate(turns) if turn["role"] == "assistant"), default=0)
        chats.append([*history, *turns[:last], {"role": "assistant", "content": request["replies"][i]}])
    return arguments | {
        "completions": request["replies"],
        "messages": chats,
        "response_token_ids": arguments["completion_ids"],
        "is_truncated": [c["truncated"] for c in batch],
        "finish_reason": ["length" if c["truncated"] else "stop" for c in batch],
    }


def image_sizes(row: dict[str, Any]) -> Arguments:
    """Returns the columns that data.images.coordinates adds, for a trainer that passes no columns."""
    return {name: row[name] for name in ("image_sizes", "resized_sizes") if name in row}


def verl_calls(_: Worker, request: ScoreRequest) -> list[Arguments]:
    """Follows NaiveRewardManager. Its num_turns counts the prompt too."""
    calls = []
    for i, completion in enumerate(request["batch"]):
        row = load_row(completion)
        extra_info = row.get("extra_info") or {}
        if isinstance(extra_info, dict):
            extra_info.update(num_turns=completion["turns"] + 1, rollout_reward_scores={})
            extra_info = image_sizes(row) | extra_info
        calls.append(
            {
                "data_source": row.get("data_source"),
                "solution_str": request["replies"][i],
                "ground_truth": json.loads(request["ground_truths"][i]),
                "extra_info": extra_info,
            }
        )
        if request["rendered_prompts"]:
            calls[-1]["prompt_str"] = request["rendered_prompts"][i]
    return calls


def verl_batch_arguments(worker: Worker, request: ScoreRequest) -> Arguments:
    """Follows BatchRewardManager."""
    calls = verl_calls(worker, request)
    return {name + "s": [call[name] for call in calls] for name in calls[0]}


def easyr1_arguments(_: Worker, request: ScoreRequest) -> Arguments:
    """Follows AutoRewardManager."""
    inputs = [
        {
            "response": request["replies"][i],
            "response_length": len(completion["ids"] or []),
            "ground_truth": json.loads(request["ground_truths"][i]),
            **image_sizes(load_row(completion)),
        }
        for i, completion in enumerate(request["batch"])
    ]
    return {"reward_inputs": inputs}


def easyr1_calls(worker: Worker, request: ScoreRequest) -> list[Arguments]:
    return [{"reward_input": one} for one in easyr1_arguments(worker, request)["reward_inputs"]]


def early_easyr1_calls(worker: Worker, request: ScoreRequest) -> list[Arguments]:
    """Follows the reward managers up to EasyR1 0.3.0, which passed the reply and the ground truth by position."""
    inputs = easyr1_arguments(worker, request)["reward_inputs"]
    return [{"predict": one["response"], "ground_truth": one["ground_truth"]} for one in inputs]


def early_easyr1_arguments(worker: Worker, request: ScoreRequest) -> Arguments:
    calls = early_easyr1_calls(worker, request)
    return {name + "s": [call[name] for call in calls] for name in calls[0]}


class Convention(NamedTuple):
    """How a trainer calls rewards. convention.go selects each trainer's reply and ground truth."""

    trainer: str
    parameter: str  # that receives the replies
    positional: bool  # the trainer passes that one first, so the function may have another name for it
    batched: bool  # one call scores all completions
    calls: Callable[[Worker, ScoreRequest], list[Arguments]]  # returns the arguments of each call


def one_call(build: Callable[[Worker, ScoreRequest], Arguments]) -> Callable[[Worker, ScoreRequest], list[Arguments]]:
    return lambda worker, request: [build(worker, request)]


TRL = Convention("TRL", "completions", positional=False, batched=True, calls=one_call(trl_arguments))
TRL_TEXT = TRL._replace(calls=one_call(text_arguments))
SWIFT = Convention("ms-swift", "completions", positional=True, batched=True, calls=one_call(swift_arguments))
VERL_SEQUENTIAL = Convention("verl", "solution_str", positional=False, batched=False, calls=verl_calls)
VERL_BATCH = Convention("verl", "solution_strs", positional=False, batched=True, calls=one_call(verl_batch_arguments))
EASYR1_BATCH = Convention("EasyR1", "reward_inputs", positional=True, batched=True, calls=one_call(easyr1_arguments))
EASYR1_SEQUENTIAL = Convention("EasyR1", "reward_input", positional=True, batched=False, calls=easyr1_calls)
CONVENTIONS = (TRL, SWIFT, VERL_SEQUENTIAL, VERL_BATCH, EASYR1_BATCH, EASYR1_SEQUENTIAL)
EARLY_EASYR1 = Convention("EasyR1", "predict", positional=True, batched=False, calls=early_easyr1_calls)
# By the first two required parameters, since each of these names alone could be a column.
EARLY_CONVENTIONS: dict[tuple[str, ...], Convention] = {
    ("predict", "ground_truth"): EARLY_EASYR1,
    ("predict_str", "ground_truth"): EARLY_EASYR1,
    ("predicts", "ground_truths"): Convention(
        "EasyR1", "predicts", positional=True, batched=True, calls=one_call(early_easyr1_arguments)
    ),
}


def is_swift_plugin(value: Any, module: ModuleType) -> bool:
    """Recognizes a subclass of ORM, a class that is registered in orms, and their instances."""
    cls = value if inspect.isclass(value) else type(value)
    registry = getattr(module, "orms", None)
    if isinstance(registry, Mapping) and cls in registry.values():
        return True
    return any(base.__name__ in ("ORM", "AsyncORM") for base in cls.__mro__)


def instantiate_plugin(cls: type, request: LoadRewardRequest) -> Any:
    """Of the trainer's settings in args, only the length limit has the same name and meaning here."""
    parameter = signature(cls).parameters.get("args")
    try:
        if parameter and parameter.kind != parameter.VAR_POSITIONAL:
            return cls(args=SimpleNamespace(max_completion_length=request["max_completion_length"]))
        return cls()
    except (AttributeError, TypeError) as error:
        advice = "{}; if it needs ms-swift's settings, create an instance with them in the file, and name that"
        raise RewardError(advice, describe_exception(error, request["function"])) from error


class Reward:
    """A loaded function with its convention."""

    def __init__(self, worker: Worker, request: LoadRewardRequest) -> None:
        self.worker = worker
        module = worker.importer.import_module(request)
        name = request["function"].rpartition(":")[2]
        if not hasattr(module, name) and name in getattr(module, "orms", ()):  # as in ms-swift's --reward_funcs
            function = module.orms[name]
        else:
            function = find_object(module, name)
        is_plugin = is_swift_plugin(function, module)
        self.may_need_messages = is_plugin and not inspect.isclass(function)
        if is_plugin and inspect.isclass(function):
            function = instantiate_plugin(function, request)
        is_model = "torch" in sys.modules and isinstance(function, sys.modules["torch"].nn.Module)
        if is_model or isinstance(function, str):
            raise RewardError("{} is not a function, and reward models are not supported", name)
        if inspect.isclass(function) or not callable(function):
            raise RewardError("{} is {}; name a function or a callable instance", name, reprlib.repr(function))
        self.function: Function = function
        inner, outer = (signature(function, follow_wrapped=follow).parameters for follow in (True, False))
        self.parameters = [*inner, *outer]
        self.fixed: Arguments = json.loads(request["arguments"])
        required = [p.name for p in outer.values() if p.kind == p.POSITIONAL_OR_KEYWORD and p.default is p.empty]
        self.required = [name for name in required if name not in self.fixed]
        self.takes_any = any(p.kind == p.VAR_KEYWORD for p in outer.values())
        self.has_varied = False  # its scores for strings
        self.convention = SWIFT if is_plugin else self.recognize(module)

    def recognize(self, module: ModuleType) -> Convention:
        if REPLY_PARAMETERS & set(self.parameters) and "solution_str" not in self.parameters:
            return TRL
        named = next((c for c in CONVENTIONS if c.parameter in self.parameters), None)
        if len(self.required) == 1 and named in (None, EASYR1_BATCH, EASYR1_SEQUENTIAL):
            declared = {"batch": EASYR1_BATCH, "sequential": EASYR1_SEQUENTIAL}
            named = declared.get(str(getattr(module, "REWARD_TYPE", "")), named)
        if not named and not self.takes_any:  # with **kwargs, it may take TRL's completions from there
            named = EARLY_CONVENTIONS.get(tuple(self.required[:2]))
        return named or TRL

    def describe(self) -> Result:
        """Returns a convention of convention.go."""
        c = self.convention
        return {"trainer": c.trainer, "batched": c.batched, "strings": c is TRL_TEXT}

    def rename_first(self, arguments: Arguments) -> Arguments:
        c = self.convention
        if c.positional and self.required and c.parameter not in self.parameters and self.required[0] != "prompts":
            arguments[self.required[0]] = arguments.pop(c.parameter)
        return arguments

    def call(self, request: ScoreRequest) -> list[Any]:
        """Returns the function's result for each completion."""
        try:
            results = self.call_as_recognized(request)
            if self.convention is not TRL_TEXT or self.has_varied:
                return results
            # A function that catches its error on a string gives every completion the same score.
            self.has_varied = len({repr(result) for result in results if result is not None}) > 1
            if self.has_varied or self.expects_text(request):
                return results
        except (AttributeError, LookupError, TypeError):
            if self.convention is not TRL_TEXT or self.expects_text(request):
                raise
        self.convention = TRL  # it skipped the row of the trial
        return self.call_as_recognized(request)

    def expects_text(self, request: ScoreRequest) -> bool:
        """Calls the function with messages that stand for a row's text, and reports whether it reads none of them."""
        arguments = trl_arguments(self.worker, request)
        if not any(isinstance(c, Messages) for c in arguments["completions"]):
            return False
        for chat in arguments["prompts"] + arguments["completions"]:
            if isinstance(chat, list):
                chat[:] = map(Message, chat)
        Message.was_read = False
        with contextlib.suppress(Exception):  # the call that follows reports it
            list(self.worker.invoke(self.function, arguments | self.fixed))
        return not Message.was_read

    def call_as_recognized(self, request: ScoreRequest) -> list[Any]:
        calls = [self.rename_first(arguments) | self.fixed for arguments in self.convention.calls(self.worker, request)]
        if not self.convention.batched:
            return call_each(self.worker, self.function, calls)
        return to_list(self.worker.invoke(self.function, calls[0]), len(request["batch"]), "reward", "completion")

    def trial_call(self, request: ScoreRequest) -> list[Any]:
        """Makes the call before training, and checks that the convention fits."""
        if self.may_need_messages:
            return self.call_or_use_messages(request)
        may_get_text = self.convention is TRL and "completions" in self.parameters and not request["run"]["keeps_messages"]
        if may_get_text and self.expects_text(request):
            self.convention = TRL_TEXT
        if self.convention not in (TRL, TRL_TEXT, SWIFT):
            self.check_settings(request)
        if self.convention.parameter == "solution_str" and "prompt_str" not in self.parameters:
            self.warn_if_prompt_is_expected(request["function"])
        if self.convention is not TRL or not self.required or REPLY_PARAMETERS & set(self.parameters):
            return self.call(request)
        wrapper = describe_wrapper(request["function"], self.required)
        try:
            results = self.call(request)
        except RewardError as error:
            raise RewardError(error.args[0] + "; {}", *error.args[1:], wrapper) from error
        except Exception as error:
            if self.takes_any:
                raise
            raise RewardError("{}; {}", describe_exception(error, request["function"]), wrapper) from error
        if not self.takes_any:
            self.worker.log.warn_once(f"gets only columns, and no reply: {wrapper}")
        return results

    def check_settings(self, request: ScoreRequest) -> None:
        """Rejects parameters that verl or EasyR1 would fill from the recipe's reward kwargs."""
        passed = self.rename_first(self.convention.calls(self.worker, request)[0])
        if settings := ", ".join(f"{p}: ..." for p in self.required if p not in passed):
            advice = "{} passes only {}; give the recipe's reward kwargs in train.grpo.reward_arguments, as {{{}}}"
            raise RewardError(advice, self.convention.trainer, ", ".join(passed), settings)

    def warn_if_prompt_is_expected(self, entry: str) -> None:
        """Recognizes a reward for early verl, whose solution_str begins with the prompt."""
        file, _, name = entry.rpartition(":")
        (path,) = self.worker.importer.resolve([file])
        if not (header := REPLY_HEADER.search("".join(linecache.getlines(path)))):
            return
        others = [p for p in ("data_source", "ground_truth", "extra_info") if p in self.parameters]
        parameters = ", ".join(["prompt_str", "solution_str", *others])
        arguments = ", ".join(["solution_str=prompt_str + solution_str", *(f"{p}={p}" for p in others)])
        self.worker.log.warn_once(
            f'seems to look for "{header[1]}", but solution_str has no prompt; if it is from a fork of early verl, '
            f"add this line to {file}, and name {file}:with_prompt\n"
            f"  def with_prompt({parameters}): return {name}({arguments})"
        )

    def call_or_use_messages(self, request: ScoreRequest) -> list[Any]:
        """Keeps TRL's messages for an instance of ORM that was adapted to them."""
        try:
            return self.call(request)
        except (AttributeError, LookupError, TypeError) as error:
            self.convention = TRL
            try:
                return self.call(request)
            except Exception:
                self.convention = SWIFT
                raise error from None

    def unpack(self, result: Any) -> Any:
        """Returns the reward in a dictionary of verl or EasyR1, and logs its other numbers as they do."""
        if self.convention in (TRL, TRL_TEXT, SWIFT) or not isinstance(result, Mapping):
            return result
        keys = ("overall", "score") if self.convention.trainer == "EasyR1" else ("score", "overall")
        key = next((key for key in keys if key in result), None)
        for name, value in result.items():
            if name != key and isinstance(value, (int, float)) and abs(value) < math.inf:
                self.worker.log.log_metric(name, value)
        return result.get(key, result)
