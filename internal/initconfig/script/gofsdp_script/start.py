"""Runs the script, the module or the notebook as python would."""

from __future__ import annotations

import os
import runpy
import sys
import traceback

from . import (  # noqa: F401 (they patch)
    children,
    devices,
    guards,
    journal,
    models,
    notebook,
    origin,
    patching,
    rewards,
    session,
    trainers,
    unsloth,
    weights,
)


def run(kind: str, program: str) -> None:
    if kind == "module":
        sys.path[0] = os.getcwd()
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    elif program.endswith(".ipynb"):
        notebook.run(program)
    else:
        sys.path[0] = os.path.dirname(os.path.realpath(program))
        runpy.run_path(os.path.abspath(program), run_name="__main__")


def install() -> None:
    sys.dont_write_bytecode = True
    guards.install()
    weights.install()
    journal.install()
    unsloth.install()
    children.install()
    rewards.install()
    patching.install()


def enter_child() -> None:
    """Runs in each Python process that the script starts, before its program."""
    os.environ["GOFSDP_COMMAND_VARIABLES"] = " ".join(children.own_variables(os.environ))
    install()
    children.enter()


def main() -> None:
    """The arguments are "file" or "module", its name, and its own arguments."""
    kind, sys.argv = sys.argv[1], sys.argv[2:]
    install()
    try:
        run(kind, sys.argv[0])
    except SystemExit as end:
        if end.code:
            session.finish(error=f"it exited with {end.code}")
    except BaseException as error:
        frames = error.__traceback__
        while frames and origin.module_of(frames.tb_frame) in (__name__, notebook.__name__, "runpy"):
            frames = frames.tb_next
        traceback.print_exception(type(error), error, frames)
        session.finish(error=f"it raised {type(error).__name__}, as shown above")
    session.finish(error="it ended without calling a Trainer's train()")
