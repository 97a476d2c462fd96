"""Runs a notebook without IPython. A magic runs, is known to change nothing, or is refused. No shell command runs."""

from __future__ import annotations
import __future__

import ast
import functools
import inspect
import json
import linecache
import os
import re
import shlex
import string
import sys
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any, NoReturn

from . import cells, devices, guards, origin, session, stages

# These only display something, or set up the notebook's interface.
HARMLESS_MAGICS = frozenset(
    "matplotlib load_ext reload_ext autoreload tensorboard config autosave xmode colors pdb clear lsmagic history who "
    "whos pinfo pinfo2 psource watermark tensorflow_version html HTML markdown latex svg javascript js "
    "pprint precision dirs wandb".split()
)
SHELL_ALIASES = frozenset("pip uv conda mamba ls ll cat less more cp mv rm rmdir mkdir".split())
SHELL_MAGICS = frozenset("bash sh shell system sx script".split())
# The commands that make no file which a later cell could read.
HARMLESS_COMMAND = re.compile(
    r"((sudo|uv|python3? -m) )?(pip3?|conda|mamba|apt(-get)?) (?!run|download).*"
    r"|(nvidia-smi|nvcc|ls|ll|pwd|echo|cat|head|tail|grep|wc|df|du|free|which|true)( .*)?|python3? (-V|--version)"
)
# Redirections that write no data. The last one is a version without quotes, as in pip install trl>=0.12.
HARMLESS_REDIRECTION = re.compile(r"[\d&]?>>?\s*/dev/null|\d?>&\d|>=")
# $name and $$name, outside single quotes.
DOLLAR_VARIABLE = re.compile(r"\$(\$?[\w.]+)(?=([^']*'[^']*')*[^']*$)")
left_folders: list[str] = []  # by %cd


class MissingOutput:
    """The output of a command that did not run. A notebook may hold it, but using it ends the notebook."""

    def __init__(self) -> None:
        self.place = origin.current_place()

    def stop(self, *_: Any) -> NoReturn:
        session.stop("shell", f"init does not have the output of {self.place}; compute the value in Python")

    __iter__ = __len__ = __getitem__ = __repr__ = __eq__ = __add__ = __radd__ = stop

    def show(self) -> None:
        """Stands for the method of %%capture's result, whose output has been shown already."""

    def __getattr__(self, name: str) -> Any:
        if origin.called_by_script():
            self.stop()
        raise AttributeError(name)


def is_harmless(script: str) -> bool:
    """Reports whether each command of a shell script is harmless, and none writes its output to a file."""
    script = re.sub(r"(^|\s)#.*", "", script.replace("\\\n", " "))
    if "$(" in script or "`" in script:
        return False
    script = HARMLESS_REDIRECTION.sub("", re.sub(r"'[^'\n]*'|\"[^\"\n]*\"", "TEXT", script))
    commands = (" ".join(command.split()) for command in re.split(r"[;&|\n]", script))
    return ">" not in script and all(HARMLESS_COMMAND.fullmatch(command) for command in commands if command)


def skip_command(command: str) -> Any:
    """Returns the lines of the command's output, as far as they are known."""
    if not is_harmless(command):
        session.differ("", f"the shell command at {origin.current_place()} did not run, so its files may be outdated")
    if command.split() in (["nvidia-smi"], ["nvidia-smi", "-L"]):
        return [f"GPU {index}: GPU, {devices.GPU_BYTES >> 20}MiB" for index in range(devices.visible_gpus())]
    return MissingOutput()


def expand(argument: str, frame: FrameType) -> str:
    """Replaces $name and {expression}. As in IPython, nothing is replaced if one of them fails."""

    def evaluate(expression: str) -> Any:
        return eval(expression, {**frame.f_globals, **frame.f_locals})

    def replace(match: re.Match[str]) -> str:
        return match[1] if match[1].startswith("$") else format(evaluate(match[1]))

    formatter, parts = string.Formatter(), []
    try:
        for text, field, suffix, conversion in formatter.parse(argument):
            parts.append(DOLLAR_VARIABLE.sub(replace, text))
            if field is not None:
                value = evaluate(f"{field}:{suffix}" if suffix else field)  # a colon belongs to a slice
                parts.append(format(formatter.convert_field(value, conversion)))
    except Exception:
        return argument
    return "".join(parts)


def refuse_magic(magic: str) -> MissingOutput:
    session.refuse("magic", f"init does not run {magic}, which may change the job; write it in Python, or remove it")
    return MissingOutput()


def access_environment(argument: str) -> Any:
    name, separator, value = argument.partition("=" if "=" in argument else " ")
    if not separator:
        return os.environ[name] if name else dict(os.environ)
    os.environ[name.strip()] = value.strip()
    return None


def change_folder(argument: str) -> None:
    folder = re.sub(r"^-q\b\s*", "", argument).strip("'\"").replace("\\ ", " ") or "~"
    folder = left_folders[-1] if folder == "-" and left_folders else os.path.expanduser(folder)
    if not os.path.isdir(folder):  # IPython would go on, but a skipped shell command may be the cause
        session.stop("magic", f"%cd finds no folder {folder}; create it first, or change the line")
    left_folders.append(os.getcwd())
    os.chdir(folder)


def write_file(argument: str, body: str) -> None:
    words = shlex.split(argument)
    paths = [word for word in words if word not in ("-a", "--append")]
    if len(paths) != 1:
        session.stop("magic", "%%writefile needs one file name; put a name with spaces in quotes")
    with open(os.path.expanduser(paths[0]), "w" if paths == words else "a", encoding="utf-8") as file:
        file.write(body)


def run_file(argument: str, variables: dict[str, Any]) -> None:
    """Implements %run [-i] FILE ARGUMENTS. The notebook gets the file's variables, and with -i the file gets its."""
    words = shlex.split(argument)
    is_shared = words[:1] == ["-i"]
    words = words[1:] if is_shared else words
    if not words or words[0].startswith("-") or any(re.search(r"[*?]", word) for word in words):
        refuse_magic("%run with wildcards or other options than -i")
        return
    name = os.path.abspath(os.path.expanduser(words[0]))
    path = next((path for path in (name, name + ".py") if os.path.isfile(path)), None)
    if path is None:
        session.stop("magic", f"%run finds no file {words[0]}; create it first, or change the line")
    if path.endswith(".ipynb"):
        run_cells(path, path, variables)
        return
    argv, notebook, folder = sys.argv, sys.modules["__main__"], os.path.dirname(path)
    module = ModuleType("__main__")
    module.__file__ = path
    sys.argv, sys.modules["__main__"] = words, notebook if is_shared else module
    sys.path.insert(0, folder)
    try:
        code = compile(Path(path).read_bytes(), path, "exec", dont_inherit=True)
        exec(code, variables if is_shared else vars(module))
    except SystemExit as end:
        if end.code:
            raise
    finally:
        sys.argv, sys.modules["__main__"] = argv, notebook
        sys.path.remove(folder)
    variables.update({key: value for key, value in vars(module).items() if not re.fullmatch(r"__\w+__", key)})


class Shell:
    """Stands for the result of get_ipython(). The members that cannot change a notebook's variables are stubs."""

    def system(self, command: str) -> Any:
        return skip_command(command)

    getoutput = system

    def run_line_magic(self, name: str, line: str) -> Any:
        if name in HARMLESS_MAGICS:
            return MissingOutput()
        if name in SHELL_ALIASES or name in SHELL_MAGICS:
            return skip_command(f"{name} {line}" if name in SHELL_ALIASES else line)
        frame = sys._getframe(1)
        if name in ("env", "set_env"):
            return access_environment(expand(line, frame))
        if name == "pwd":
            return os.getcwd()
        if name == "cd":
            return change_folder(expand(line, frame))
        if name == "run":
            return run_file(expand(line, frame), frame.f_globals)
        return refuse_magic("%" + name)

    def run_cell_magic(self, name: str, line: str, cell: str) -> None:
        frame = sys._getframe(1)
        if name in ("time", "capture") and not cell:  # cells.translate has left the body in place
            frame.f_globals.update({word: MissingOutput() for word in line.split() if word.isidentifier()})
        elif name in ("writefile", "file"):
            write_file(expand(line, frame), cell)
        elif name in SHELL_MAGICS:
            frame.f_globals.update({word: MissingOutput() for word in re.findall(r"--(?:out|err)[= ]+(\w+)", line)})
            skip_command(cell)
        elif name not in HARMLESS_MAGICS:
            refuse_magic("%%" + name)

    def __getattr__(self, name: str) -> Any:
        if name in ("magic", "run_cell", "ex", "ev", "push", "user_ns"):
            refuse_magic(f"get_ipython().{name}")
        return getattr(guards.Stub(), name)


@functools.cache
def event_loop() -> Any:
    """Returns the loop that the cells with await share."""
    import asyncio

    return asyncio.new_event_loop()


def run_cells(file: str, label: str, variables: dict[str, Any]) -> None:
    """Runs the code cells, under the names label[1], label[2] and so on."""
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    numbered = enumerate(json.loads(Path(file).read_text(encoding="utf-8-sig"))["cells"], 1)
    texts = [(f"{label}[{number}]", "".join(cell["source"])) for number, cell in numbered if cell["cell_type"] == "code"]
    for index, (name, text) in enumerate(texts):
        stages.later_cells[name] = texts[index + 1 :]
        source = cells.translate(text, variables)
        linecache.cache[name] = (len(source), None, cells.split_lines(source), name)
        code = compile(source, name, "exec", flags, dont_inherit=True)
        flags |= code.co_flags & __future__.annotations.compiler_flag
        result = eval(code, variables)
        if code.co_flags & inspect.CO_COROUTINE:
            event_loop().run_until_complete(result)


def run(path: str) -> None:
    sys.modules["__main__"] = main = ModuleType("__main__")
    shell = Shell()
    vars(main).update({"display": print, "get_ipython": lambda: shell, cells.SHELL: shell})
    os.chdir(os.path.dirname(path) or ".")  # as Jupyter does
    sys.path[0] = ""  # imports follow %cd
    run_cells(os.path.basename(path), path, vars(main))
