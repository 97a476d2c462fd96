"""Runs the script, the module or the notebook as python would."""

from __future__ import annotations

import json
import linecache
import os
import re
import runpy
import sys
import traceback
from pathlib import Path
from types import ModuleType

from . import devices, guards, models, origin, patching, rewards, session, trainers, unsloth  # noqa: F401 (they patch)

MAGIC = re.compile(r"(\s*)(?:\w+\s*=\s*(?=!))?(!(?!=)|%(?=[A-Za-z%]))(.*)")
RUNNING_CELL_MAGICS = ("%%capture", "%%time")
# The shell lines and magics that make no file which a later cell could read.
HARMLESS_LINE = re.compile(
    r"%.*|(capture|timeit|time|matplotlib|load_ext|autoreload|tensorboard|config|(uv |python3? -m )?pip3?|conda|apt(-get)?"
    r"|nvidia-smi|nvcc)\b.*|(ls|pwd|echo|cat|head|tail|wc|df|du|free|which)\b[^>|]*"
)
NOTE_SKIPPED = "__import__('gofsdp_script.start').start.note_skipped()"


def note_skipped() -> None:
    session.differ("", f"the shell command at {origin.current_place()} did not run, so its files may be outdated")


def python_of(cell: str) -> str:
    """Returns a cell without its magics and shell lines, except %env, %cd and %%writefile. Lines keep their numbers."""
    if written := re.match(r"\s*%%writefile +(-a +|--append +)?(.+)\n", cell):
        path, text = written[2].strip().strip("'\""), cell[written.end() :].removesuffix("\n") + "\n"
        return f"with open({path!r}, {'a' if written[1] else 'w'!r}, encoding='utf-8') as _: _.write({text!r})"
    if cell.lstrip().startswith("%%") and not cell.lstrip().startswith(RUNNING_CELL_MAGICS):
        return NOTE_SKIPPED
    try:
        compile(cell, "", "exec")
        return cell
    except SyntaxError:
        pass  # it has magics, or running it reports the error
    lines, is_continued = [], False
    for line in cell.splitlines():
        magic = MAGIC.fullmatch(line)
        if is_continued:
            lines.append("")
        elif magic is None:
            lines.append(line)
        elif variable := re.fullmatch(r"env\s+(\w+)[=\s]\s*(.*)", magic[3]):
            lines.append(f"{magic[1]}__import__('os').environ[{variable[1]!r}] = {variable[2]!r}")
        elif magic[2] == "%" and magic[3].startswith("cd "):
            lines.append(f"{magic[1]}__import__('os').chdir({magic[3][3:].strip()!r})")
        else:
            lines.append(magic[1] + ("pass" if HARMLESS_LINE.fullmatch(magic[3].strip()) else NOTE_SKIPPED))
        is_continued = (is_continued or magic is not None) and line.endswith("\\")
    return "\n".join(lines) + "\n"


def run_notebook(path: str) -> None:
    cells = json.loads(Path(path).read_text(encoding="utf-8-sig"))["cells"]
    sys.modules["__main__"] = main = ModuleType("__main__")
    vars(main).update(display=print, get_ipython=guards.Stub())
    os.chdir(os.path.dirname(path) or ".")  # as Jupyter does
    for number, cell in enumerate(cells, 1):
        if cell["cell_type"] == "code":
            name, source = f"{path}[{number}]", python_of("".join(cell["source"]))
            linecache.cache[name] = (len(source), None, source.splitlines(keepends=True), name)
            exec(compile(source, name, "exec", dont_inherit=True), vars(main))


def run(kind: str, program: str) -> None:
    if kind == "module":
        sys.path[0] = os.getcwd()
        runpy.run_module(program, run_name="__main__", alter_sys=True)
        return
    sys.path[0] = os.path.dirname(os.path.realpath(program))
    if program.endswith(".ipynb"):
        run_notebook(program)
    else:
        runpy.run_path(os.path.abspath(program), run_name="__main__")


def main() -> None:
    """The arguments are "file" or "module", its name, and its own arguments."""
    kind, sys.argv = sys.argv[1], sys.argv[2:]
    sys.dont_write_bytecode = True
    guards.install()
    rewards.install()
    unsloth.install()
    patching.install()
    try:
        run(kind, sys.argv[0])
    except SystemExit as end:
        if end.code:
            session.finish(error=f"it exited with {end.code}")
    except BaseException as error:
        frames = error.__traceback__
        while frames and frames.tb_frame.f_globals.get("__name__") in (__name__, "runpy"):
            frames = frames.tb_next
        traceback.print_exception(type(error), error, frames)
        session.finish(error=f"it raised {type(error).__name__}, as shown above")
    session.finish(error="it ended without calling a Trainer's train()")
