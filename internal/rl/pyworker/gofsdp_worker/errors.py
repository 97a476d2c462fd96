"""The worker's exceptions, and how any exception is reported."""

from __future__ import annotations

import os
import sys
import traceback

from .messages import Result


class RewardError(Exception):
    """A wrong result or an unusable function. Its arguments are a format and the values for it."""


class Interrupted(BaseException):
    """Interrupts the user's code. It is no Exception, so that "except Exception" does not catch it."""


def describe_exception(error: BaseException, entry: str, quiet: bool = False) -> str:
    """Prints the traceback unless quiet, and returns one line with the last position in the entry's file."""
    file = os.path.basename(entry.rpartition(":")[0])
    frames = traceback.extract_tb(error.__traceback__)
    # The returned line says all about a module that the entry's file itself imports.
    is_own_import = isinstance(error, ModuleNotFoundError) and frames and os.path.basename(frames[-1].filename) == file
    if not quiet and not is_own_import and not isinstance(error, Interrupted):
        traceback.print_exception(type(error), error, error.__traceback__)
    message = f"{type(error).__name__}: {' '.join(str(error).splitlines()):.500}"
    if lines := [f.lineno for f in frames if os.path.basename(f.filename) == file]:
        message += f" ({file}, line {lines[-1]})"
    if isinstance(error, FileNotFoundError):
        message += "; to upload a file with a job, list it in train.grpo.reward_files"
    return message


def describe_failure(error: BaseException, entry: str, index: int | None, quiet: bool = False) -> Result:
    """Returns a FunctionError of child.go. index is that of the completion or the episode, if it is known."""
    if isinstance(error, RewardError):
        return {"message": str.format(*error.args), "signature": error.args[0], "index": index}
    message = describe_exception(error, entry, quiet)
    failure = {"message": message, "signature": message, "index": index}
    if isinstance(error, ModuleNotFoundError):  # a package may raise one without a name
        failure |= {"missing_module": str(error.name or "?"), "python": sys.executable}
    return failure
