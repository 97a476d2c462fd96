"""Patches modules as they are imported. A script may first set variables that libraries read on import."""

from __future__ import annotations

import contextlib
import functools
import importlib.abc
import sys
from collections.abc import Callable, Iterator, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

Patch = Callable[[Any], None]
patches: dict[str, list[Patch]] = {}


def after_import(*modules: str) -> Callable[[Patch], Patch]:
    """Registers a function that receives each of the modules, before any other code does."""

    def register(patch: Patch) -> Patch:
        for module in modules:
            patches.setdefault(module, []).append(patch)
        return patch

    return register


def wrap(owner: Any, name: str, replacement: Callable[..., Any]) -> None:
    """Replaces a function or a method, if this release has it. The replacement's first argument is the original."""
    if not hasattr(owner, name):
        return
    member = vars(owner).get(name)
    original = member.__func__ if isinstance(member, classmethod) else getattr(owner, name)

    @functools.wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return replacement(original, *args, **kwargs)

    setattr(owner, name, type(member)(wrapper) if isinstance(member, classmethod | staticmethod) else wrapper)


def skip(*args: Any, **kwargs: Any) -> None:
    """The replacement of a function that must do nothing."""


@contextlib.contextmanager
def replaced(owner: Any, **values: Any) -> Iterator[None]:
    """Gives an object or a module other attributes for a while."""
    before = {name: vars(owner)[name] for name in values if name in vars(owner)}
    vars(owner).update(values)
    try:
        yield
    finally:
        for name in values:
            vars(owner).pop(name, None)
        vars(owner).update(before)


class PatchingLoader:
    def __init__(self, loader: Any) -> None:
        self.loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self.loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self.loader.exec_module(module)
        for patch in patches[module.__name__]:
            patch(module)


class PatchingFinder(importlib.abc.MetaPathFinder):
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in patches:
            return None
        for finder in sys.meta_path:
            spec: Any = None if finder is self else finder.find_spec(name, path, target)
            if spec is not None and spec.loader is not None:
                spec.loader = PatchingLoader(spec.loader)
                return spec  # type: ignore[no-any-return]
        return None


def install() -> None:
    sys.meta_path.insert(0, PatchingFinder())
    for name in patches.keys() & sys.modules.keys():  # imported by a sitecustomize module
        for patch in patches[name]:
            patch(sys.modules[name])
