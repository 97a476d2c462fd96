"""Calls the function of train.grpo.advantages on one group."""

from __future__ import annotations

import contextlib
import inspect
import reprlib
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from .conventions import trl_arguments
from .errors import RewardError
from .generators import seed_generators
from .messages import AdvantagesRequest, LoadAdvantagesRequest
from .values import to_list, to_number

if TYPE_CHECKING:
    from .worker import Worker


def to_floats(value: Any) -> Any:
    """Converts the whole numbers, which JSON passes as integers. A tensor of those would have no mean or gradient."""
    if isinstance(value, dict):
        return {name: to_floats(item) for name, item in value.items()}
    if isinstance(value, list):
        return [item if isinstance(item, float) else to_floats(item) for item in value]
    return None if value is None else float(value)


def to_advantage(value: Any) -> float:
    with contextlib.suppress(RewardError):
        if (number := to_number(value)) is not None:
            return float(number)
    raise RewardError("it returned {}; expected a finite number", reprlib.repr(value))


def to_token_advantages(result: Any, mask: list[int], allows_lists: bool) -> list[float]:
    """Converts one completion's result. Tokens that were not sampled get 0, whatever their value is."""
    if hasattr(result, "tolist"):
        result = result.tolist()
    if not isinstance(result, Iterable) or isinstance(result, str):
        number = to_advantage(result)
        return [number if sampled else 0.0 for sampled in mask]
    if not allows_lists:
        raise RewardError(
            "it returned a list for a completion, which train.grpo.importance_sampling_level: sequence would average; "
            "return one number, or set that key to token"
        )
    values = to_list(result, len(mask), "number", "token")
    return [to_advantage(value) if mask[i] else 0.0 for i, value in enumerate(values)]


class Advantages:
    """The loaded function."""

    def __init__(self, worker: Worker, request: LoadAdvantagesRequest) -> None:
        self.worker = worker
        name, self.function = worker.importer.import_object(request)
        if inspect.isclass(self.function) or not callable(self.function):
            raise RewardError("{} is {}; name a function or a callable instance", name, reprlib.repr(self.function))

    def call(self, request: AdvantagesRequest) -> list[list[float]]:
        """Returns each token's advantage. advantages.go defines the request's group."""
        group = request["group"]
        for name in group.keys() - {"completion_mask", "calls"}:
            group[name] = to_floats(group[name])
        masks = [list(mask) for mask in group["completion_mask"]]  # the function may change its arguments
        seed_generators(str(request["seed"]))
        returned = self.worker.invoke(self.function, trl_arguments(self.worker, request) | group)
        values = []
        for i, result in enumerate(to_list(returned, len(masks), "number or list", "completion")):
            self.worker.index = i
            values.append(to_token_advantages(result, masks[i], not request["sequence_ratios"]))
        return values
