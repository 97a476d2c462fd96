"""Runs the script, the module or the notebook as python would."""

from __future__ import annotations

import importlib.util
import os
import re
import runpy
import sys
import traceback
from importlib import metadata

from . import (  # noqa: F401 (they patch)
    axolotl,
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


def check_package(kind: str, program: str) -> None:
    """Refuses a command or a module of a published package that has no trainer, such as a client that starts a cloud job."""
    if kind == "module":
        spec = importlib.util.find_spec(program.partition(".")[0])
        is_package = spec is not None and origin.is_in_library(spec.origin or "")
        names = metadata.packages_distributions().get(program.partition(".")[0], []) if is_package else []
        packages = [metadata.distribution(name) for name in names]
    else:
        commands = [] if "." in os.path.basename(program) else metadata.entry_points(name=os.path.basename(program))
        packages = [command.dist for command in commands if command.dist]

    def may_train(package: metadata.Distribution) -> bool:
        trains = any(re.match(r"(transformers|trl|unsloth)\b", requirement) for requirement in package.requires or [])
        return trains or package.read_text("direct_url.json") is not None  # that file marks an install from a folder

    if packages and not any(map(may_train, packages)):  # several may share a top-level name, as Axolotl's do
        text = f"the package {packages[0].name} does not use transformers, so it did not run; give init the script that trains"
        session.refuse("command", text, place="", fatal=True)
        session.finish()


def run(kind: str, program: str) -> None:
    if kind == "module":
        sys.path[0] = os.getcwd()
        check_package(kind, program)
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    elif program.endswith(".ipynb"):
        notebook.run(program)
    else:
        check_package(kind, program)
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
