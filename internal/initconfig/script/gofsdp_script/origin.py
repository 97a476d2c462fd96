"""Tells the script's code from that of libraries."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

# The training libraries, which also count as installed in a checkout of their source.
KNOWN = frozenset(
    "gofsdp_script torch transformers trl peft accelerate datasets huggingface_hub bitsandbytes liger_kernel".split()
)
START = os.getcwd()


def file_of(module: str) -> str:
    return str(getattr(sys.modules.get(module), "__dict__", {}).get("__file__") or "")


def is_known(module: str) -> bool:
    """Reports whether a module is from a training library or the standard library."""
    package = module.partition(".")[0]
    if package in sys.stdlib_module_names:  # a project may have its own module of that name
        return is_installed(module)
    return package in KNOWN or is_unsloth(module)


def is_installed(module: str) -> bool:
    """Reports whether a module is from the standard library or a package, and so not from the user's project."""
    if module == "__main__":
        return False
    return is_in_library(file_of(module)) or module.partition(".")[0] in KNOWN or is_unsloth(module)


@functools.cache
def is_in_library(file: str) -> bool:
    if not file or file.startswith(os.path.dirname(os.__file__)) or "-packages" + os.sep in file:
        return True
    roots = (root for root in sys.path[1:] if root and file.startswith(root + os.sep))
    return any(any(Path(root).glob("*.dist-info")) for root in roots)  # as after pip install --target


def module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))


def callers() -> Iterator[FrameType]:
    """Yields the frames outside this package, from the innermost."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if not module_of(frame).startswith("gofsdp_script"):
            yield frame
        frame = frame.f_back


def called_by_script(through: tuple[str, ...] = ()) -> bool:
    """Reports whether the script made the current call, directly or only through these packages."""
    for frame in callers():
        if module_of(frame).partition(".")[0] not in through:
            return not is_installed(module_of(frame))
    return False


def is_unsloth(module: str) -> bool:
    """Reports whether a module is Unsloth's, or one that it has generated."""
    if module.partition(".")[0] in ("unsloth", "unsloth_zoo"):
        return True
    if "unsloth" not in sys.modules:
        return False
    generated = os.path.abspath(os.environ.get("UNSLOTH_COMPILE_LOCATION", "unsloth_compiled_cache"))
    return os.path.abspath(file_of(module)).startswith(generated + os.sep)


def called_by_axolotl() -> bool:
    """Its schemas do not count, because with a GPU they demand FlashAttention's package."""
    module = module_of(next(callers()))
    return module.startswith("axolotl.") and not module.startswith("axolotl.utils.schemas.")


def called_by_unsloth() -> bool:
    return is_unsloth(module_of(next(callers())))


def place(file: str, line: int) -> str:
    relative = os.path.relpath(os.path.join(START, file), START)
    return f"{file if relative.startswith('..') else relative}:{line}"


def current_place() -> str:
    """Returns the script's innermost running line."""
    for frame in callers():
        if not is_installed(module_of(frame)):
            return place(frame.f_code.co_filename, frame.f_lineno)
    return ""


def foreign_function(value: Any, is_library: Callable[[str], bool] = is_installed) -> Any:
    """Returns the function from outside the libraries that a callable runs, or None."""
    for _ in range(16):  # wrappers
        if isinstance(getattr(value, "__globals__", None), dict) and not is_library(value.__globals__.get("__name__", "")):
            return None if value.__code__.co_filename.startswith("<unsloth") else value  # it compiles methods from text
        wrapped = (getattr(value, name, None) for name in ("__func__", "__wrapped__", "func", "fget"))
        value = next((inner for inner in wrapped if inner is not None), None)
        if value is None:
            break
    return None


def place_of(function: Any) -> str:
    return place(function.__code__.co_filename, function.__code__.co_firstlineno)
