"""The global random number generators of Python, NumPy and PyTorch."""

from __future__ import annotations

import contextlib
import random
import sys
from collections.abc import Callable
from typing import Any

States = list[tuple[Callable[[Any], object], Any]]  # each with the function that restores it


def seed_generators(key: str) -> None:
    random.seed(key)
    seed = random.getrandbits(32)
    if "numpy" in sys.modules:
        sys.modules["numpy"].random.seed(seed)
    if "torch" in sys.modules:
        sys.modules["torch"].default_generator.manual_seed(seed)


def save_generators() -> States:
    """Returns the state of each generator that seed_generators seeds."""
    states: States = [(random.setstate, random.getstate())]
    with contextlib.suppress(AttributeError):  # the module is absent, or another thread is importing it
        numpy = sys.modules.get("numpy").random  # type: ignore[union-attr]
        states.append((numpy.set_state, numpy.get_state()))
    with contextlib.suppress(AttributeError):
        torch = sys.modules.get("torch").default_generator  # type: ignore[union-attr]
        states.append((torch.set_state, torch.get_state()))
    return states
