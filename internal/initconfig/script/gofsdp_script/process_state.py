"""Carries the state of the script's process on which rewards depend: environment variables and Python's numeric settings."""

from __future__ import annotations

import decimal
import os
import re
import sys
from typing import Any

from . import credentials, origin, session
from .writer import Writer

# The variables that configure the trainer's libraries or describe the machine, and so not a reward.
LIBRARY_VARIABLE = re.compile(
    r"(CUDA|(PY)?TORCH\w*|NCCL|HF|TRANSFORMERS|TOKENIZERS|ACCELERATE|WANDB|SWANLAB|UNSLOTH|VLLM|OMP|MASTER|GOFSDP|COLAB)_\w+"
    r"|(LOCAL_)?(RANK|WORLD_SIZE)|(PYTHON)?PATH|HOME|USER|LANG|TMPDIR"
)
DECIMAL_SETTINGS = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp")
DEFAULT_CONTEXT = decimal.Context()
script_variables: set[str] = set()  # of the environment, that the script or its command has set


def install() -> None:
    def record(event: str, args: tuple[Any, ...]) -> None:
        if event == "open":
            credentials.note_file(args[0])
        elif event == "os.putenv":
            credentials.history.append((os.fsdecode(args[0]), os.fsdecode(args[1])))
            if origin.called_by_script(through=("os", "collections", "_collections_abc", "dotenv")):
                script_variables.add(os.fsdecode(args[0]))

    script_variables.update(os.environ.pop("GOFSDP_COMMAND_VARIABLES", "").split())
    credentials.history.extend(os.environ.items())
    sys.addaudithook(record)


def environment_statements(writer: Writer) -> list[str]:
    """Sets the script's variables that the rewards name, and requires the secret ones. Any other may be a secret, so it is reported."""
    source, statements = writer.source(), []
    reads_environment = re.search(r"\b(environ|getenv)\b", source) is not None
    for name, value in sorted(os.environ.items()):
        is_named = repr(name) in source
        if name not in script_variables:
            if is_named and reads_environment and not LIBRARY_VARIABLE.fullmatch(name):
                session.differ("reward_funcs", f"they read {name} from the environment, so set it on every node")
        elif is_named and credentials.is_secret(name, value):
            writer.required_variables.add(name)
        elif is_named:
            statements.append(f"{writer.module('os')}.environ[{name!r}] = {writer.express('', value)}")
        elif not LIBRARY_VARIABLE.fullmatch(name):
            session.differ("reward_funcs", f"the script sets {name}; if they need it, set it on every node")
    for name in sorted(writer.required_variables):
        session.differ("reward_funcs", f"they read {name} from the environment, so set it on every node")
        error = f"the rewards need the environment variable {name}; set it on every node"
        statements.insert(0, f"if {name!r} not in {writer.module('os')}.environ:\n    raise RuntimeError({error!r})")
    return statements


def numeric_statements(writer: Writer) -> list[str]:
    statements, context = [], decimal.getcontext()
    if any(getattr(context, name) != getattr(DEFAULT_CONTEXT, name) for name in (*DECIMAL_SETTINGS, "traps")):
        module = writer.module("decimal")
        settings = ", ".join(f"{name}={getattr(context, name)!r}" for name in DECIMAL_SETTINGS)
        traps = ", ".join(sorted(f"{module}.{signal.__name__}" for signal, is_trapped in context.traps.items() if is_trapped))
        statements.append(f"{module}.setcontext({module}.Context({settings}, traps=[{traps}]))")
    if hasattr(sys, "get_int_max_str_digits") and (digits := sys.get_int_max_str_digits()) != sys.int_info.default_max_str_digits:
        statements.append(f"{writer.module('sys')}.set_int_max_str_digits({digits})")
    return statements


def carry(writer: Writer) -> None:
    """Puts the statements first, since the module's values may read the variables."""
    writer.statements[:0] = environment_statements(writer) + numeric_statements(writer)
