"""Writes a class of the script as source."""

from __future__ import annotations

import abc
import ast
import dataclasses
import inspect
from types import FunctionType, MemberDescriptorType
from typing import TYPE_CHECKING, Any

from .definitions import Unwritable

if TYPE_CHECKING:
    from .writer import Writer

# Python makes these again, or they have had their effect. Without __slots__, an instance keeps those values in __dict__.
OMITTED = frozenset(
    "__module__ __qualname__ __doc__ __dict__ __weakref__ __slots__ __slotnames__ __firstlineno__ __static_attributes__ __annotations__ "
    "__annotate_func__ __annotations_cache__ __abstractmethods__ _abc_impl __orig_bases__ __parameters__ __init_subclass__ "
    "__dataclass_fields__ __dataclass_params__".split()
)
DATACLASS_DEFAULTS = {"init": True, "repr": True, "eq": True, "order": False, "unsafe_hash": False, "frozen": False}
FIELD_DEFAULTS = dict.fromkeys(("default", "default_factory"), dataclasses.MISSING) | {
    "init": True,
    "repr": True,
    "hash": None,
    "compare": True,
    "kw_only": False,
}


def instance_state(value: Any) -> dict[str, Any]:
    slots = (name for cls in type(value).__mro__ for name, member in vars(cls).items() if isinstance(member, MemberDescriptorType))
    return {name: getattr(value, name) for name in slots if name != "__dict__" and hasattr(value, name)} | getattr(value, "__dict__", {})


def changed_options(writer: Writer, hint: str, holder: Any, defaults: dict[str, Any]) -> str:
    values = {option: getattr(holder, option) for option, default in defaults.items() if getattr(holder, option) is not default}
    return ", ".join(f"{option}={writer.express(hint, value)}" for option, value in values.items())


def dataclass_fields(writer: Writer, cls: Any) -> dict[str, str]:
    """Returns the statement of each field that a dataclass does not inherit."""
    statements = {}
    inherited = [field for base in cls.__mro__[1:] for field in vars(base).get("__dataclass_fields__", {}).values()]
    for name, field in cls.__dataclass_fields__.items():
        if field not in inherited and field._field_type.name != "_FIELD_CLASSVAR":
            module = writer.module("dataclasses")
            annotation = f"{module}.InitVar" if field._field_type.name == "_FIELD_INITVAR" else "object"
            statements[name] = f"{name}: {annotation} = {module}.field({changed_options(writer, name, field, FIELD_DEFAULTS)})"
    return statements


def is_generated(member: Any) -> bool:
    return isinstance(member, FunctionType) and inspect.unwrap(member).__code__.co_filename == "<string>"


def member_statement(writer: Writer, name: str, member: Any) -> str:
    function = member.__func__ if type(member) in (staticmethod, classmethod) else member
    if not isinstance(function, FunctionType) or function.__code__.co_name != name or vars(function):
        return f"{name} = {writer.express(name, member)}"
    decorator = "" if function is member else f"@{type(member).__name__}\n"
    return decorator + ast.unparse(writer.translate(function))


def define(writer: Writer, name: str, cls: Any) -> dict[str, Any]:
    """Writes the class statement. It returns the class's data, which is assigned afterward because it may hold instances."""
    if type(cls) not in (type, abc.ABCMeta):
        raise Unwritable(f"the class {cls.__name__} is made by {type(cls).__name__}, which cannot be written as source")
    head = f"class {name}({', '.join(writer.express(name, base) for base in cls.__bases__ if base is not object)}): pass"
    is_dataclass = "__dataclass_params__" in vars(cls)
    body = dataclass_fields(writer, cls) if is_dataclass else {}
    if is_dataclass:
        options = changed_options(writer, name, cls.__dataclass_params__, DATACLASS_DEFAULTS)
        head = f"@{writer.module('dataclasses')}.dataclass({options})\n{head}"
    data = {}
    for attribute, member in vars(cls).items():
        if attribute in OMITTED or attribute in body or isinstance(member, MemberDescriptorType) or is_dataclass and is_generated(member):
            continue
        if hasattr(type(member), "__get__"):
            body[attribute] = member_statement(writer, attribute, member)
        else:
            data[attribute] = member
    node: Any = ast.parse(head).body[0]
    node.body = ast.parse("\n".join(body.values())).body or node.body
    writer.statements.append(ast.unparse(node))
    return data
