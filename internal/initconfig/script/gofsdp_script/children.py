"""Follows the programs that the script starts.

A Python child gets the same patches, through a sitecustomize module, so its train() ends the import too. A launcher's or
another trainer's command is not run, but handed to init.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import sys
import zlib
from collections.abc import Mapping, MutableMapping
from pathlib import Path
from typing import Any, NoReturn

from . import origin, processes, session, stages

SITE = session.DIRECTORY / "site"
SITECUSTOMIZE = """\
import importlib.machinery, importlib.util, os, sys

sys.path[:] = [entry for entry in sys.path if entry != os.path.dirname(__file__)]
hidden = importlib.machinery.PathFinder.find_spec("sitecustomize")
if hidden:
    hidden.loader.exec_module(importlib.util.module_from_spec(hidden))
if sys.version_info >= (3, 10):
    sys.path.insert(0, os.path.dirname(os.path.dirname(__file__)))
    from gofsdp_script import start

    del sys.path[0]
    start.enter_child()
"""
INHERITED_VARIABLE = "GOFSDP_INHERITED"  # a checksum of each variable that the script has from init
SHELL_VARIABLE = re.compile(r"GOFSDP_\w+|(OLD)?PWD|SHLVL|_")
# These match the base names of a command's words.
PREFIX = r"(\w+=\S* |(env|nohup|exec|time|uv run) )*"
PYTHON = re.compile(PREFIX + r"python[\d.]* ")
TRAINER = re.compile(
    PREFIX + r"(python[\d.]* (-\w+ )*)?(torchrun|deepspeed|torch\.distributed\.(run|launch)|accelerate(\.commands\.| )launch"
    r"|(llamafactory[-.]cli|lmf|axolotl) train|swift( |\.cli\.)(sft|rlhf|pt)|trl (sft|dpo|grpo|kto)|verl\.trainer\.\w+"
    r"|mlx_lm[. ]lora)( |$)"
)
# These search a shell's text too. The programs train or upload where no patch reaches.
REMOTE = re.compile(
    r"(?:^|[\s/;&|])(sbatch|srun|git\s+push|ray\s+(?:start|job)|docker\s+(?:run|exec)|modal\s+run|gofsdp\s+(?:train|submit|deploy)"
    r"|(?:hf|huggingface-cli)\s+upload\S*)(?:\s|$)"
)
DROPS_PATCHES = re.compile(r"\bPYTHONPATH=(?!\S*\$\{?PYTHONPATH)|unset PYTHONPATH|\benv -i|\bsudo\b.*python|python[\d.]* -\w*[IES]")


def checksum(name: str, value: str) -> str:
    return format(zlib.crc32(os.fsencode(f"{name}={value}")), "x")


def own_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the variables that the script or its command has set."""
    inherited = os.environ.get(INHERITED_VARIABLE, "").split()
    own = {name: value for name, value in environment.items() if checksum(name, value) not in inherited}
    if "PYTHONPATH" in own:
        own["PYTHONPATH"] = os.pathsep.join(entry for entry in own["PYTHONPATH"].split(os.pathsep) if entry != str(SITE))
    return {name: value for name, value in own.items() if not SHELL_VARIABLE.fullmatch(name)}


def pass_patches(environment: MutableMapping[str, str]) -> None:
    """Makes a child with this environment load the patches."""
    entries = [entry for entry in environment.get("PYTHONPATH", "").split(os.pathsep) if entry and entry != str(SITE)]
    environment["PYTHONPATH"] = os.pathsep.join([str(SITE), *entries])
    environment[processes.ROOT_VARIABLE] = str(processes.ROOT)
    environment[INHERITED_VARIABLE] = os.environ.get(INHERITED_VARIABLE, "")


def base_names(words: list[str]) -> str:
    return " ".join("NAME=" if re.match(r"\w+=", word) else os.path.basename(word) for word in words)


def hand_over(words: list[str], folder: Any, environment: Mapping[str, str]) -> NoReturn:
    stages.check(launches=True)
    launch = {"words": words, "dir": os.path.abspath(os.fsdecode(folder or ".")), "env": own_variables(environment)}
    session.finish(launch=launch)


def words_of(command: Any) -> list[str]:
    """Returns a command's words, also from inside sh -c unless that expands or combines anything."""
    words = [os.fsdecode(word) for word in command]
    if len(words) == 3 and words[1] == "-c" and words[0].endswith("sh"):
        text = words[2].replace("\\\n", " ").strip()
        if not re.search(r"[;&|<>$`*?~(\n#]", text):
            try:
                return shlex.split(text)
            except ValueError:
                pass  # the shell reports it
    return words


def shell_text(words: list[str], folder: Any) -> str:
    """Returns a command with the shell scripts that it names, without their comments."""
    text = " ".join(words)
    for name in re.findall(r"""[^\s'";&|]+\.sh\b""", text):
        file = Path(os.fsdecode(folder or "."), name)
        if file.is_file():
            text += "\n" + re.sub(r"(?m)^\s*#.*", "", file.read_text(errors="replace"))
    return text


def watch(event: str, args: tuple[Any, ...]) -> None:
    if event == "subprocess.Popen":
        command, folder, environment = args[1:]
    elif event == "os.system":
        command, folder, environment = ["sh", "-c", args[0]], None, None
    elif event == "os.exec":
        command, folder, environment = args[1], None, args[2]
    else:
        return
    environment = os.environ if environment is None else environment
    if origin.called_by_script(through=("subprocess", "os", "asyncio")):
        words = words_of(command)
        text = shell_text(words, folder)
        drops_patches = DROPS_PATCHES.search(text) or event == "os.exec" and str(SITE) not in environment.get("PYTHONPATH", "")
        if TRAINER.match(base_names(words)) or drops_patches and PYTHON.match(base_names(words)):
            hand_over(words, folder, environment)
        if remote := REMOTE.search(text):
            session.stop("subprocess", f"the script starts {remote[1]}, which may train or upload; give init the trainer's command")
        if drops_patches:
            problem = "the script starts a shell that replaces PYTHONPATH, through which init guards its programs"
            session.stop("subprocess", f"{problem}; end the new value with :$PYTHONPATH, or give init the trainer's command")
    if isinstance(environment, MutableMapping):
        pass_patches(environment)


def finish_with_child(*_: Any) -> None:
    if processes.is_root() and session.CHILD_RESULT.exists():
        stages.check(launches=True)
        session.finish(**json.loads(session.CHILD_RESULT.read_text(encoding="utf-8")))


def enter() -> None:
    """Runs in a child, before its program."""
    words = [sys.executable, *sys.orig_argv[1:]]
    if TRAINER.match(base_names(words)):
        hand_over(words, None, os.environ)


def install() -> None:
    if not SITE.exists():
        SITE.mkdir()
        (SITE / "sitecustomize.py").write_text(SITECUSTOMIZE)
        pass_patches(os.environ)
        own = os.environ.get("GOFSDP_COMMAND_VARIABLES", "").split()
        os.environ[INHERITED_VARIABLE] = " ".join(checksum(*variable) for variable in os.environ.items() if variable[0] not in own)
    if processes.is_root():
        signal.signal(processes.FINISHED, finish_with_child)
    sys.addaudithook(watch)
