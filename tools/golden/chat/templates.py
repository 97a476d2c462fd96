"""Render templates with Jinja2, configured as in transformers.

Reads a JSON list of {"source", "row", "variables"} and prints a list of
{"text"} or {"error"}. Row templates keep a final newline and may modify values.
"""

import json
import operator
import sys
import warnings
from collections.abc import Iterable
from datetime import datetime
from functools import cache, reduce
from typing import Any, NoReturn

from jinja2 import Template, TemplateError, filters, nodes
from jinja2.ext import Extension, loopcontrols
from jinja2.parser import Parser
from jinja2.sandbox import ImmutableSandboxedEnvironment, SandboxedEnvironment


class Generation(Extension):
    """The generation tag, which prints its body."""

    tags = {"generation"}  # noqa: RUF012

    def parse(self, parser: Parser) -> nodes.Node:
        next(parser.stream)
        return nodes.Scope(parser.parse_statements(("name:endgeneration",), drop_needle=True))


def tojson(
    x: Any, ensure_ascii: bool = False, indent: Any = None, separators: Any = None, sort_keys: bool = False
) -> str:
    return json.dumps(x, ensure_ascii=ensure_ascii, indent=indent, separators=separators, sort_keys=sort_keys)


def raise_exception(message: str) -> NoReturn:
    raise TemplateError(message)


def strftime_now(format: str) -> str:
    return datetime(2024, 7, 26).strftime(format)


def sum_in_order(values: Iterable[Any], start: Any) -> Any:
    """Python's sum up to 3.11. Later releases round floats otherwise, which must not change a dataset's rows."""
    if isinstance(start, str):
        raise TypeError("sum() can't sum strings")
    return reduce(operator.add, values, start)


@cache
def environment(row: bool) -> SandboxedEnvironment:
    sandbox = SandboxedEnvironment if row else ImmutableSandboxedEnvironment
    env = sandbox(
        trim_blocks=True, lstrip_blocks=True, keep_trailing_newline=row, extensions=[Generation, loopcontrols]
    )
    env.filters["tojson"] = tojson
    env.globals.update(raise_exception=raise_exception, strftime_now=strftime_now)
    return env


@cache
def compile_template(source: str, row: bool) -> Template:
    return environment(row).from_string(source)


def render(case: dict[str, Any]) -> dict[str, str]:
    try:
        return {"text": compile_template(case["source"], case["row"]).render(case["variables"])}
    except Exception as error:  # a template can raise any exception
        return {"error": f"{type(error).__name__}: {error}"}


if __name__ == "__main__":
    warnings.simplefilter("ignore")  # about the code that Jinja2 generates
    vars(filters)["sum"] = sum_in_order
    json.dump([render(case) for case in json.load(sys.stdin.buffer)], sys.stdout)
