"""Writes the script's reward functions as the source of one module, with the values that they reach.

Source runs under any later Python, and holds only what the functions use. A pickle does neither.
"""

from __future__ import annotations

import ast
import linecache
import os
import sys
from typing import Any

from . import library_state, origin, process_state, session
from .credentials import Credential, Secrets
from .definitions import Unwritable
from .writer import Writer

KEY = "reward_funcs"
OWN_FILE = "put the rewards in a file, and name them with --reward"


def install() -> None:
    process_state.install()


def script_sources() -> dict[str, str]:
    """Returns the text of the script's files and cells."""
    files = [origin.file_of(name) for name in list(sys.modules) if not origin.is_installed(name)]
    files += [name for name in linecache.cache if ".ipynb[" in name]
    return {file: "".join(linecache.getlines(file)) for file in files}


def script_strings() -> dict[str, dict[str, str]]:
    """Returns the script's string literals, each with its place and its variable."""
    strings: dict[str, dict[str, str]] = {}
    for file, source in script_sources().items():
        for node in ast.walk(ast.parse(source)):  # inner nodes come later
            target = node.targets[0] if isinstance(node, ast.Assign) else getattr(node, "target", None)
            name = ast.unparse(target) if isinstance(target, ast.Name) else getattr(node, "name", None)
            for part in ast.walk(node) if name else ():
                if isinstance(part, ast.Constant) and isinstance(part.value, str):
                    strings[part.value] = {"name": str(name), "place": origin.place(file, part.lineno)}
    return strings


def refuse_credential(error: Credential, name: str, place: str) -> None:
    """name and place are used unless the credential is a literal of the script."""
    found = script_strings().get(error.args[0], {"name": name, "place": place})
    text = f"holds a credential, which init does not write; read it from the environment inside the reward, or {OWN_FILE}"
    session.refuse(KEY, f"{found['name']} {text}", found["place"], fatal=True)


def write_each(writer: Writer, functions: list[Any]) -> list[str]:
    """Returns the names of the functions that are not refused."""
    names = []
    for function in functions:
        hint = getattr(function, "__name__", None) or getattr(function, "func", type(function)).__name__
        own = origin.foreign_function(function) or origin.foreign_function(type(function).__call__)
        place = origin.place_of(own) if own else ""
        try:
            if hasattr(function, "state_dict"):
                raise Unwritable("it is a reward model")
            names.append(writer.write(hint, function))
        except Credential as error:
            refuse_credential(error, writer.subject, place)
        except Unwritable as error:
            session.refuse(KEY, f"{hint} cannot be saved: {error}; {OWN_FILE}", place, fatal=True)
    try:
        library_state.carry(writer, script_sources())
    except Credential as error:
        refuse_credential(error, writer.subject, origin.current_place())
    return names


def check_paths(source: str) -> None:
    """Refuses the rewards' relative paths that the run, which starts in init's directory, would not find."""
    texts = (node.value for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Constant) and isinstance(node.value, str))
    for text in sorted({text for text in texts if text.strip("./") and os.path.exists(text)}):
        found, path = os.path.realpath(text), os.path.join(os.getenv("GOFSDP_WORKING_DIRECTORY", origin.START), text)
        if found != os.path.realpath(path):
            advice = "give the reward an absolute path, or read the file outside it"
            session.refuse("reward_files", f"a reward names {text}, which is {found} here and {path} in the run; {advice}")


def write(functions: list[Any]) -> dict[str, Any]:
    """Returns the names of the functions, the module that has them, and the script's strings in that module."""
    writer = Writer(Secrets("".join(script_sources().values())), survey=None)
    names = write_each(writer, functions)
    if len(names) == len(functions):
        writer = Writer(Secrets("".join(script_sources().values())), survey=writer)  # the survey may have imported more modules
        names = write_each(writer, functions)
    try:
        process_state.carry(writer)
    except Credential as error:
        refuse_credential(error, "an environment variable", origin.current_place())
    source = writer.source()
    check_paths(source)
    written = [found | {"text": text} for text, found in script_strings().items() if text in source]
    return {"rewards": names, "reward_source": source, "reward_strings": written}
