"""Records the script's line at which an attribute was last set, so that a refusal can name it."""

from __future__ import annotations

from typing import Any

from . import origin
from .patching import wrap

watched: set[type] = set()
places: dict[tuple[int, str], str] = {}  # by an object's identity and the attribute


def watch(cls: type) -> None:
    def assign(original: Any, owner: Any, name: str, value: Any) -> None:
        places[id(owner), name] = origin.current_place()
        original(owner, name, value)

    if watched.isdisjoint(cls.__mro__):
        watched.add(cls)
        wrap(cls, "__setattr__", assign)


def place_of(owner: Any, name: str) -> str:
    """Returns "" if the attribute was not set while its class was watched."""
    return places.get((id(owner), name), "")
