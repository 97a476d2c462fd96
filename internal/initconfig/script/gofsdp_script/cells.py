"""Translates a notebook's cell to Python, as IPython does. Its magics and shell lines become calls of notebook.Shell."""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections.abc import Container

SHELL = "_ipython"  # the variable that holds the Shell
ESCAPE = re.compile(r"(!!?|%%?(?=[A-Za-z]))(.*)", re.DOTALL)
HELP = re.compile(r"\?.*|%{0,2}[\w.*\[\]]+\?\??")
# A cell of one line may omit the % of these magics.
AUTOMAGIC = re.compile(
    r"(pip|conda|cd|pwd|ls|ll|cat|cp|mv|rm|mkdir|env|set_env|run|time|load_ext|matplotlib)(\s+[^\s=,(].*)?"
)


def split_lines(text: str) -> list[str]:
    """Splits at Python's line ends only, whereas str.splitlines also splits at characters that a string may hold."""
    return io.StringIO(text, newline=None).readlines()


def statement_length(lines: list[str]) -> int:
    """Returns the number of lines in the first logical line, which brackets, strings and backslashes continue."""
    if lines[0].lstrip()[:1] in ("", "#"):
        return 1
    try:
        tokens = tokenize.generate_tokens(iter(lines).__next__)
        return next((token.start[0] for token in tokens if token.type == tokenize.NEWLINE), len(lines))
    except (tokenize.TokenError, SyntaxError):
        return len(lines)  # compiling the cell reports the error


def is_target(text: str) -> bool:
    try:
        return bool(ast.parse(text + "= 0").body)
    except SyntaxError:
        return False


def translate_line(line: str) -> str | None:
    """Returns the Python for a line without its indentation, or None if it has none of IPython's syntax."""
    if HELP.fullmatch(line):
        return "pass"
    if escape := ESCAPE.fullmatch(line):
        if escape[1].startswith("!"):
            return f"{SHELL}.system({escape[2]!r})"
        name, argument = split_magic(escape[2])
        if name == "time":
            return translate_line(argument) or argument or "pass"
        return f"{SHELL}.run_line_magic({name!r}, {argument!r})"
    target, _, value = line.partition("=")
    if ESCAPE.fullmatch(value.lstrip()) and is_target(target):
        return f"{target}= {translate_line(value.lstrip())}"
    return None


def split_magic(text: str) -> tuple[str, str]:
    name, *argument = text.split(maxsplit=1)
    return name, "".join(argument).strip()


def normalize(cell: str, variables: Container[str]) -> list[str]:
    """Returns a cell's lines without the first one's indentation, and with the % that a cell of one line may omit."""
    lines = split_lines(cell.removesuffix("\n") + "\n")
    filled = [line for line in lines if line.strip()]
    if not filled:
        return []
    indent = filled[0].removesuffix(filled[0].lstrip())
    lines = [line.removeprefix(indent) for line in lines]
    if len(filled) == 1 and (magic := AUTOMAGIC.fullmatch(filled[0].strip())) and magic[1] not in variables:
        return ["%" + line if line.strip() else line for line in lines]
    return lines


def translate(cell: str, variables: Container[str]) -> str:
    """Returns Python in which each line keeps its number. variables are the names that hide a magic without its %."""
    lines, python = normalize(cell, variables), []
    while lines:
        text, length = lines[0].strip(), 1
        indent = lines[0].removesuffix(lines[0].lstrip())
        if translate_line(text) is None:
            length = statement_length(lines)
            python += lines[:length]
        elif text.startswith("%%") and not HELP.fullmatch(text):
            name, argument = split_magic(text[2:])
            body = ""
            if name not in ("time", "capture"):  # their bodies run in place
                body, length = "".join(lines[1:]), len(lines)
            python.append(f"{indent}{SHELL}.run_cell_magic({name!r}, {argument!r}, {body!r})\n")
        else:
            while text.endswith("\\") and length < len(lines):
                text = text[:-1] + " " + lines[length].rstrip()
                length += 1
            python.append(f"{indent}{translate_line(text)}" + "\n" * length)
        lines = lines[length:]
    return "".join(python)
