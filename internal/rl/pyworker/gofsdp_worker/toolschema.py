"""Describes a Python function as a tool, from its type hints and its Google-style docstring.

The result equals that of transformers' get_json_schema, including the order of keys, which templates print.
"""

from __future__ import annotations

import enum
import inspect
import json
import re
import types
import typing
from typing import Any

SCALARS: dict[Any, str] = {str: "string", int: "integer", float: "number", bool: "boolean", type(None): "null"}
CONTAINERS: dict[Any, str] = {list: "array", tuple: "array", dict: "object"}
UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))  # X | Y needs Python 3.10
ARGUMENT = re.compile(r"([ \t]*)(\w+)(?:[ \t]*\([^()]*\))?:(.*)")  # name (type): text


class SchemaError(Exception):
    """A function that cannot be described. The message says how to change it."""


def describe_choices(values: list[Any]) -> dict[str, Any]:
    if not values or any(type(value) not in SCALARS for value in values):
        raise SchemaError("an Enum or a Literal needs values that are str, int, float, bool or None")
    names = list(dict.fromkeys(SCALARS[type(value)] for value in values))
    return {"type": names if len(names) > 1 else names[0], "enum": values}


def describe_union(members: tuple[Any, ...]) -> dict[str, Any]:
    options = [describe_type(member) for member in members if member is not type(None)]
    schema: dict[str, Any] = {"anyOf": options}
    if len(options) == 1:
        schema = options[0]
    elif all(list(option) == ["type"] for option in options):
        names = sorted({option["type"] for option in options})
        schema = {"type": names if len(names) > 1 else names[0]}
    return schema | {"nullable": True} if len(options) < len(members) else schema


def describe_type(hint: Any) -> dict[str, Any]:
    base, members = typing.get_origin(hint) or hint, typing.get_args(hint)
    if hint is Any:
        return {}
    if base in UNIONS:
        return describe_union(members)
    if base is typing.Literal:
        return describe_choices(list(members))
    if isinstance(base, enum.EnumMeta):
        return describe_choices([member.value for member in typing.cast(Any, base)])
    if base not in SCALARS and base not in CONTAINERS:
        raise SchemaError(f"JSON has no type for {hint!r}; use str, int, float, bool, list, dict, Literal or an Enum")
    schema: dict[str, Any] = {"type": (SCALARS | CONTAINERS)[base]}
    if base is list and members:
        schema["items"] = describe_type(members[0])
    elif base is dict and len(members) == 2:
        schema["additionalProperties"] = describe_type(members[1])
    elif base is tuple and members:
        if len(members) == 1 or ... in members:
            raise SchemaError(f"a tuple needs two or more fixed members, unlike {hint!r}; use a list")
        schema["prefixItems"] = [describe_type(member) for member in members]
    return schema


def section(docstring: str, heading: str, following: str) -> str | None:
    """Returns the text between a heading that is alone on its line and the first of the following headings."""
    parts = re.split(rf"\n\s*{heading}:\n", docstring, maxsplit=1)
    return re.split(f"(?:{following}):", parts[1])[0] if len(parts) == 2 else None


def parse_arguments(docstring: str) -> dict[str, str]:
    """Returns the description of each argument. A line continues the previous one unless it starts an argument."""
    lines: dict[str, list[str]] = {}
    name, indent = "", ""
    for line in (section(docstring, "Args", "Returns|Raises") or "").split("\n"):
        match = ARGUMENT.match(line)
        if match and not (name and line.startswith((indent + " ", indent + "\t"))):
            indent, name, line = match.groups()
            lines[name] = []
        if name and line.strip():
            lines[name].append(line.strip())
    return {name: " ".join(parts) for name, parts in lines.items()}


def describe_argument(hint: Any, description: str) -> dict[str, Any]:
    schema = describe_type(hint)
    if choices := re.search(r"(?i)\(choices:(.*)\)$", description):
        try:
            schema["enum"] = [value.strip() if isinstance(value, str) else value for value in json.loads(choices[1])]
        except (ValueError, TypeError):
            raise SchemaError('its choices are not a JSON list, as in (choices: ["a", "b"])') from None
        description = description[: choices.start()].strip()
    return schema | {"description": description}


def describe_tool(name: str, function: Any) -> dict[str, Any]:
    docstring = (inspect.getdoc(function) or "").strip()
    if not docstring:
        raise SchemaError("it has no docstring; add one that tells the model what the tool does")
    try:
        hints = typing.get_type_hints(function)
    except NameError as error:
        raise SchemaError(f"its type hints cannot be read: {error}; import that name outside TYPE_CHECKING") from None
    descriptions = parse_arguments(docstring)
    properties, required = {}, []
    for argument, parameter in inspect.signature(function).parameters.items():
        if argument not in hints:
            raise SchemaError(f"its argument {argument} has no type hint; add one, as in {argument}: str")
        if parameter.default is parameter.empty:
            required.append(argument)
    for argument, hint in hints.items():
        if argument == "return":
            continue
        if argument not in descriptions:
            raise SchemaError(f'its docstring does not describe {argument}; add "{argument}: ..." below a line "Args:"')
        try:
            properties[argument] = describe_argument(hint, descriptions[argument])
        except SchemaError as error:
            raise SchemaError(f"its argument {argument}: {error}") from None
    tool: dict[str, Any] = {
        "name": name,
        "description": re.split("(?:Args|Returns|Raises):", docstring)[0].strip(),
        "parameters": {"type": "object", "properties": properties} | ({"required": required} if required else {}),
    }
    try:
        tool["return"] = describe_type(hints["return"])
        if (returns := section(docstring, "Returns", "Raises")) is not None:
            tool["return"]["description"] = returns.strip()
    except (KeyError, SchemaError):  # the model never writes a result, so its type is optional
        pass
    return {"type": "function", "function": tool}
