"""Writes the script's reward functions as the source of one module, with the values that they reach.

Source runs under any later Python, and holds only what the functions use. A pickle does neither.
"""

from __future__ import annotations

import ast
import functools
import inspect
import keyword
import linecache
import logging
import math
import os
import pathlib
import re
import sys
from collections.abc import Iterator
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from . import guards, origin, session

SECRET_NAME = re.compile(r"(^|_)(token|secret|password|passwd|key|credentials?)$", re.IGNORECASE)
SECRET_VALUE = re.compile(r"(?=.*\d)[\w.+/=-]{16,}")
SECRET_FORMAT = re.compile(r"\b(sk-[\w-]{16,}|hf_[A-Za-z0-9]{30,}|A[KS]IA[A-Z0-9]{16})|Bearer [\w.+/=-]{16,}")
Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
script_variables: set[str] = set()  # of the environment, that the script has set
# Those that configure the trainer's libraries, and so not a reward.
LIBRARY_VARIABLE = re.compile(
    r"(CUDA|(PY)?TORCH\w*|NCCL|HF|TRANSFORMERS|TOKENIZERS|ACCELERATE|WANDB|SWANLAB|UNSLOTH|VLLM|OMP|MASTER)_\w+"
)


def install() -> None:
    def record(event: str, args: tuple[Any, ...]) -> None:
        if event == "os.putenv" and origin.called_by_script(
            through=("os", "collections", "_collections_abc", "dotenv")
        ):
            script_variables.add(os.fsdecode(args[0]))

    sys.addaudithook(record)


class Unwritable(Exception):
    """A value that source cannot express."""


class Credential(Exception):
    """Its argument is a string that source must not hold."""


def global_names(code: CodeType) -> set[str]:
    nested = (global_names(constant) for constant in code.co_consts if isinstance(constant, CodeType))
    return set(code.co_names).union(*nested)


def find_definition(function: Any) -> Definition:
    code = function.__code__
    found = []
    for node in ast.walk(ast.parse("".join(linecache.getlines(code.co_filename, function.__globals__)))):
        if isinstance(node, Definition) and getattr(node, "name", "<lambda>") == code.co_name:
            if min(part.lineno for part in [node, *getattr(node, "decorator_list", [])]) == code.co_firstlineno:
                found.append(node)
    if len(found) != 1:
        raise Unwritable(f"the source of {code.co_name} is missing, or shares its line with another lambda")
    return found[0]


def attributes_of(name: str, tree: ast.AST) -> list[str] | None:
    """Returns the attributes through which a function uses a variable, or None if it also uses the whole."""
    uses = [node for node in ast.walk(tree) if isinstance(node, ast.Name) and node.id == name]
    attributes = [node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute) and node.value in uses]
    return sorted(set(attributes)) if len(attributes) == len(uses) else None


def import_path(value: Any) -> tuple[str, str] | None:
    """Returns the installed module that has a function or a class, with its name there."""
    module, name = getattr(value, "__module__", None), getattr(value, "__name__", None)
    if not isinstance(module, str) or not isinstance(name, str) or not origin.is_installed(module):
        return None
    parts = module.split(".")
    for public in (".".join(parts[:n]) for n in range(1, len(parts) + 1)):
        if getattr(sys.modules.get(public), name, None) is value:
            return public, name
    return None


def check_literal(name: str, value: Any) -> None:
    if isinstance(value, str) and (
        SECRET_FORMAT.search(value) or SECRET_NAME.search(name) and SECRET_VALUE.fullmatch(value)
    ):
        raise Credential(value)


def named_literals(tree: ast.AST) -> Iterator[tuple[str, Any]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant):
            yield "", node.value
        elif isinstance(node, ast.keyword | ast.Assign) and isinstance(node.value, ast.Constant):
            name = node.arg or "" if isinstance(node, ast.keyword) else ast.unparse(node.targets[0])
            yield name.rpartition(".")[2], node.value.value


def script_strings() -> dict[str, dict[str, str]]:
    """Returns the string literals in the script's files and cells, each with its place and its variable."""
    files = [origin.file_of(name) for name in list(sys.modules) if not origin.is_installed(name)]
    strings: dict[str, dict[str, str]] = {}
    for file in files + [name for name in linecache.cache if ".ipynb[" in name]:
        for node in ast.walk(ast.parse("".join(linecache.getlines(file)))):  # inner nodes come later
            target = node.targets[0] if isinstance(node, ast.Assign) else getattr(node, "target", None)
            name = ast.unparse(target) if isinstance(target, ast.Name) else getattr(node, "name", None)
            for part in ast.walk(node) if name else ():
                if isinstance(part, ast.Constant) and isinstance(part.value, str):
                    strings[part.value] = {"name": str(name), "place": origin.place(file, part.lineno)}
    return strings


class Writer:
    """Collects the statements of the module. Each value is defined once, under a name that no other has."""

    def __init__(self) -> None:
        self.imports: set[str] = set()
        self.statements: list[str] = []
        self.names: dict[Any, str] = {}  # by a value's identity
        self.kept: list[Any] = []  # so that no identity is reused
        self.taken = {"os", "re", "functools", "types", "logging", "pathlib", "importlib"}

    def module(self, name: str) -> str:
        self.imports.add(f"import {name}")
        return name

    def reserve(self, hint: str, identity: Any) -> str:
        stem = re.sub(r"\W+", "_", hint).strip("_") if not hint.isidentifier() else hint
        name, number = stem, 1
        while name in self.taken or keyword.iskeyword(name):
            number += 1
            name = f"{stem}_{number}"
        self.taken.add(name)
        self.names[identity] = name
        return name

    def bind(self, hint: str, value: Any, attributes: list[str] | None = None, scope: Any = None) -> str:
        """Returns the name of a variable with the value. Of an object, only the attributes may be needed."""
        if isinstance(value, ModuleType) and value.__name__.partition(".")[0] in guards.LOGGERS:
            value = guards.Stub()
        if isinstance(value, ModuleType) and origin.is_installed(value.__name__):
            return self.bind_module(hint, value, attributes or [])
        is_scalar = isinstance(value, int | float | str | bytes | None)  # a function may assign to its variable
        is_partial = attributes is not None and self.is_namespace(value, attributes)
        identity = (scope, hint) if is_scalar else (id(value), tuple(attributes or ()) if is_partial else None)
        if identity in self.names:
            return self.names[identity]
        self.kept.append(value)
        name = self.reserve(hint, identity)
        if path := import_path(value):
            self.imports.add(f"from {path[0]} import {path[1]}" + (f" as {name}" if name != path[1] else ""))
        elif isinstance(value, FunctionType):
            self.define_function(name, value)
        elif isinstance(value, type):
            self.define_class(name, value)
        elif is_partial:
            fields = ", ".join(f"{field}={self.express(field, getattr(value, field))}" for field in attributes or ())
            self.statements.append(f"{name} = {self.module('types')}.SimpleNamespace({fields})")
        elif self.is_own_object(value):
            self.statements.append(f"{name} = object.__new__({self.express('', type(value))})")
            self.statements.append(f"vars({name}).update({self.express(hint, vars(value))})")
        else:
            self.statements.append(f"{name} = {self.express(hint, value)}")
        return name

    def bind_module(self, hint: str, module: ModuleType, attributes: list[str]) -> str:
        for attribute in attributes:  # as after import xml.etree
            if f"{module.__name__}.{attribute}" in sys.modules and hint == module.__name__:
                self.module(f"{hint}.{attribute}")
        if hint == module.__name__ and self.names.get(id(module), hint) == hint and hint not in self.names.values():
            self.taken.add(hint)
            return self.module(hint)
        name = self.names.get(id(module)) or self.reserve(hint, id(module))
        self.imports.add(f"import {module.__name__} as {name}")
        return name

    def is_own_object(self, value: Any) -> bool:
        classes = type(value).__mro__[:-1]
        is_own = all(not origin.is_installed(cls.__module__) or cls.__name__ == "ABC" for cls in classes)
        return bool(classes) and is_own and hasattr(value, "__dict__")

    def is_namespace(self, value: Any, attributes: list[str]) -> bool:
        """Reports whether the attributes can stand for an object, as for parsed arguments or a module of the user."""
        if isinstance(value, ModuleType):
            return True
        is_settings = hasattr(value, "__dataclass_fields__") or type(value).__name__.endswith("Namespace")
        return is_settings and all(hasattr(value, name) and not callable(getattr(value, name)) for name in attributes)

    def express(self, hint: str, value: Any) -> str:
        """Returns an expression for a value. hint is the name that it has in the script."""
        if type(value) is str:
            for variable, secret in os.environ.items():
                if value == secret and len(value) >= 8 and SECRET_NAME.search(variable):
                    session.differ(
                        "reward_funcs", f"they read {variable} from the environment, so set it on every node"
                    )
                    return f"{self.module('os')}.environ[{variable!r}]"
            check_literal(hint, value)
        if type(value) is float and not math.isfinite(value):
            return f"float('{value}')"
        if type(value) in (type(None), bool, int, float, str, bytes, range):
            return repr(value)
        if type(value) in (list, tuple, set, frozenset):
            items = [self.express(hint, item) for item in value]
            listed = f"[{', '.join(items if isinstance(value, list | tuple) else sorted(items))}]"
            return listed if type(value) is list else f"{type(value).__name__}({listed})"
        if isinstance(value, dict) and origin.is_installed(type(value).__module__):
            fields = ", ".join(
                f"{self.express('', key)}: {self.express(str(key), item)}" for key, item in value.items()
            )
            arguments = [self.express(hint, value.default_factory)] if hasattr(value, "default_factory") else []
            arguments.append(f"{{{fields}}}")
            return arguments[0] if type(value) is dict else f"{self.express('', type(value))}({', '.join(arguments)})"
        return self.express_object(hint, value)

    def express_object(self, hint: str, value: Any) -> str:
        if isinstance(value, guards.Stub):
            session.differ("reward_funcs", "their calls of a logging library do nothing")
            return f"{self.module('unittest.mock')}.MagicMock()"
        if isinstance(value, re.Pattern):
            return f"{self.module('re')}.compile({value.pattern!r}, {value.flags})"
        if isinstance(value, functools.partial):
            arguments = [self.express(hint, item) for item in (value.func, *value.args)]
            arguments += [f"{key}={self.express(key, item)}" for key, item in value.keywords.items()]
            return f"{self.module('functools')}.partial({', '.join(arguments)})"
        if isinstance(value, logging.Logger):
            return f"{self.module('logging')}.getLogger({value.name!r})"
        if isinstance(value, pathlib.PurePath):
            return f"{self.module('pathlib')}.Path({str(value)!r})"
        if isinstance(value, MethodType):
            return f"{self.bind(type(value.__self__).__name__.lower(), value.__self__)}.{value.__name__}"
        if hasattr(value, "cache_info") and hasattr(value, "__wrapped__"):
            return self.express(hint, value.__wrapped__)
        if isinstance(value, FunctionType | type) or import_path(value):
            return self.bind(value.__name__, value)
        if isinstance(value, ModuleType) and origin.is_installed(value.__name__) or self.is_own_object(value):
            return self.bind(hint or "value", value)
        if hasattr(value, "get_added_vocab") and not os.path.exists(value.name_or_path):
            return f"{self.module('transformers')}.AutoTokenizer.from_pretrained({value.name_or_path!r})"
        raise Unwritable(f"{hint} is a {type(value).__name__}, which cannot be written as source")

    def translate(self, function: Any) -> Definition:
        """Returns a function's definition, in which each outer variable has its name in the module."""
        node, code = find_definition(function), function.__code__
        self.strip(node)
        for name, value in named_literals(node):
            check_literal(name, value)
        cells = dict(zip(code.co_freevars, function.__closure__ or (), strict=True))
        used = {part.id for part in ast.walk(node) if isinstance(part, ast.Name)}
        local = {*code.co_varnames, *code.co_cellvars}
        renamed = {}
        for name in sorted(used - local - {"__name__", "__file__"}):
            if name in cells:
                value, scope = cells[name].cell_contents, id(cells[name])
            elif name in global_names(code) and name in function.__globals__:
                value, scope = function.__globals__[name], id(function.__globals__)
            else:
                continue
            self.taken |= (hidden := local - self.taken)  # so that no local variable hides the new name
            renamed[name] = self.bind(name, value, attributes_of(name, node), scope)
            self.taken -= hidden
        for part in ast.walk(node):
            if isinstance(part, ast.Name):
                part.id = renamed.get(part.id, part.id)
            elif isinstance(part, ast.Global | ast.Nonlocal):
                if isinstance(part, ast.Nonlocal) and cells.keys() >= set(part.names):
                    part.__class__ = ast.Global  # type: ignore[assignment]
                part.names = [renamed.get(name, name) for name in part.names]
        self.set_defaults(node, function)
        return node

    def strip(self, node: Definition) -> None:
        """Removes what Python has evaluated already."""
        node.args.defaults, node.args.kw_defaults = [], [None] * len(node.args.kwonlyargs)
        for part in ast.walk(node.args):
            if isinstance(part, ast.arg):
                part.annotation = None
        if not isinstance(node, ast.Lambda):
            node.decorator_list, node.returns = [], None

    def set_defaults(self, node: Definition, function: Any) -> None:
        parameters = inspect.signature(function, follow_wrapped=False).parameters.values()
        defaults = {p.name: self.express(p.name, p.default) for p in parameters if p.default is not p.empty}
        parsed = {name: ast.parse(source, mode="eval").body for name, source in defaults.items()}
        node.args.defaults = [parsed[p.arg] for p in node.args.posonlyargs + node.args.args if p.arg in parsed]
        node.args.kw_defaults = [parsed.get(p.arg) for p in node.args.kwonlyargs]

    def define_function(self, name: str, function: Any) -> None:
        node = self.translate(function)
        if isinstance(node, ast.Lambda):
            self.statements.append(f"{name} = {ast.unparse(node)}")
        else:
            node.name = name
            self.statements.append(ast.unparse(node))
        if wrapped := getattr(function, "__wrapped__", None):  # it has the signature
            self.statements.append(f"{name}.__wrapped__ = {self.express(name, wrapped)}")
        for attribute, value in vars(function).items():
            if not attribute.startswith("__"):
                self.statements.append(f"{name}.{attribute} = {self.express(attribute, value)}")

    def set_environment(self) -> None:
        """Sets the script's variables that the rewards name. Any other may be a secret, so it is only reported."""
        source = self.source()
        for name in sorted(script_variables & os.environ.keys()):
            value, is_named = os.environ[name], repr(name) in source
            if is_named and not SECRET_NAME.search(name) and not SECRET_FORMAT.search(value):
                self.statements.insert(0, f"{self.module('os')}.environ[{name!r}] = {value!r}")
            elif is_named or not LIBRARY_VARIABLE.fullmatch(name):
                session.differ("reward_funcs", f"the script sets {name}; if they need it, set it on every node")

    def define_class(self, name: str, cls: type) -> None:
        bases = ", ".join(self.express(name, base) for base in cls.__bases__ if base is not object)
        body = []
        for member, value in vars(cls).items():
            inner = value.fget if isinstance(value, property) else getattr(value, "__func__", value)
            is_generated = isinstance(inner, FunctionType) and not linecache.getline(inner.__code__.co_filename, 1)
            if (
                member == "_abc_impl"
                or is_generated
                or member.startswith("__")
                and member not in ("__call__", "__init__")
            ):
                continue
            if not isinstance(inner, FunctionType) or inner.__code__.co_name != member:
                body.append(f"{member} = {self.express(member, value)}")
                continue
            decorator = "" if inner is value else f"@{type(value).__name__}\n"
            body.append(decorator + ast.unparse(self.translate(inner)))
        node: Any = ast.parse(f"class {name}({bases}): pass").body[0]
        node.body = ast.parse("\n".join(body)).body or node.body
        self.statements.append(ast.unparse(node))

    def source(self) -> str:
        head = '"""The rewards of a training script, written by gofsdp init."""'
        return (
            "\n\n\n".join([head + "\n\n" + "\n".join(sorted(self.imports)), *self.statements]).replace(
                "\n" * 5, "\n" * 3
            )
            + "\n"
        )


def write(functions: list[Any]) -> dict[str, Any]:
    """Returns the names of the functions, the module that has them, and the script's strings in that module."""
    writer, names, strings = Writer(), [], script_strings()
    for function in functions:
        hint = getattr(function, "__name__", None) or getattr(function, "func", type(function)).__name__
        own = origin.foreign_function(function) or origin.foreign_function(type(function).__call__)
        try:
            if hasattr(function, "state_dict"):
                raise Unwritable("it is a reward model")
            names.append(writer.bind(hint, function))
        except Credential as error:
            found = strings.get(error.args[0], {"name": hint, "place": origin.place_of(own) if own else ""})
            text = "holds a credential, which init does not write; read it from the environment instead"
            session.refuse("reward_funcs", f"{found['name']} {text}", found["place"], fatal=True)
        except Unwritable as error:
            text = f"{hint} cannot be saved: {error}; put the rewards in a file, and name them with --reward"
            session.refuse("reward_funcs", text, origin.place_of(own) if own else "", fatal=True)
    writer.set_environment()
    source = writer.source()
    written = [found | {"text": text} for text, found in strings.items() if text in source]
    return {"rewards": names, "reward_source": source, "reward_strings": written}
