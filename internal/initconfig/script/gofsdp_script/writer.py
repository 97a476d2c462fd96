"""Writes Python values as the statements of one module."""

from __future__ import annotations

import argparse
import ast
import builtins
import collections
import functools
import importlib
import keyword
import logging
import math
import os
import pathlib
import re
import sys
from collections.abc import Callable, Iterator
from types import FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

from . import classes, credentials, guards, origin, reward_clients, reward_tokenizers, session
from .definitions import UNBOUND, Definition, Key, Relocator, Unwritable, Variable, defaults_of, is_own_module

IMMUTABLE = (type(None), bool, int, float, str, bytes, range, tuple, frozenset)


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


def alternatives(value: ast.AST | None) -> Iterator[Any]:
    """Yields the literals that an expression may evaluate to, such as a fallback after or, or a look-up's default."""
    if isinstance(value, ast.Constant):
        yield value.value
    elif isinstance(value, ast.BoolOp | ast.IfExp | ast.Call):
        options = value.args[1:] if isinstance(value, ast.Call) else ast.iter_child_nodes(value)
        yield from (literal for option in options for literal in alternatives(option))


def named_literals(tree: ast.AST) -> Iterator[tuple[str, Any]]:
    """Yields each literal without a name, and again with that of its variable, parameter or key."""
    for node in ast.walk(tree):
        named: list[tuple[str, ast.AST | None]] = []
        if isinstance(node, ast.Constant):
            yield "", node.value
        elif isinstance(node, ast.keyword):
            named = [(node.arg or "", node.value)]
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            named = [(ast.unparse(target).rstrip("']").rpartition(".")[2], node.value)]
        elif isinstance(node, ast.Dict):
            named = [(str(key.value), item) for key, item in zip(node.keys, node.values, strict=True) if isinstance(key, ast.Constant)]
        elif isinstance(node, ast.Call) and node.args and isinstance(node.args[0], ast.Constant):  # as in getenv(NAME, DEFAULT)
            named = [(str(node.args[0].value), default) for default in [*node.args[1:], *(option.value for option in node.keywords)]]
        yield from ((name, literal) for name, value in named for literal in alternatives(value))


def is_plain_object(value: Any) -> bool:
    """Reports whether an object's attributes are all of its state."""
    bases = type(value).__mro__[:-1]
    is_own = all(not origin.is_installed(cls.__module__) or cls.__name__ in ("ABC", "Generic") for cls in bases)
    is_own |= all(cls.__module__.startswith("trl.rewards") for cls in bases)
    return bool(bases) and is_own or type(value) in (SimpleNamespace, argparse.Namespace)


def is_setting(value: Any, attribute: str | Key) -> bool:
    """Reports whether an attribute or a key works without the rest of its object, as one of parsed arguments does."""
    if isinstance(attribute, Key):
        return type(value) is dict
    is_settings = hasattr(type(value), "__dataclass_fields__") or type(value).__name__.endswith("Namespace")
    is_computed = is_plain_object(value) and attribute not in classes.instance_state(value)
    return is_settings and not is_computed and hasattr(value, attribute) and not callable(getattr(value, attribute))


def is_tokenizer(value: Any) -> bool:
    return hasattr(type(value), "get_added_vocab")


class Writer:
    """Collects the statements of the module. Each object and each variable is defined once, under a name that no other has.

    survey is a Writer that has seen the same values, and so knows which of them are shared or used whole.
    Without one, the statements are incomplete.
    """

    def __init__(self, secrets: credentials.Secrets, survey: Writer | None) -> None:
        self.secrets = secrets
        self.survey = survey
        self.imports: set[str] = set()
        self.statements: list[str] = []
        self.required_variables: set[str] = set()  # of the environment
        self.subject = ""  # the script's variable that is being written
        self.taken = set(dir(builtins))
        self.variables: dict[tuple[int, str, int], str] = {}
        self.postponed: collections.deque[tuple[str, Callable[[], Any]]] = collections.deque()  # with their subjects
        self.stub = guards.Stub()
        # These are by an object's identity. seen keeps the objects, so that no identity is reused.
        self.seen: dict[int, Any] = {}
        self.names: dict[int, str] = {}
        self.shared: set[int] = set()
        self.is_created: dict[int, bool] = {}  # False until the statement that makes the object is written
        self.excerpts: dict[int, tuple[Any, set[str | Key]]] = {}  # the stand-ins for settings, with the parts that they have

    def write(self, hint: str, value: Any) -> str:
        """Defines a value and everything that it reaches, and returns its name."""
        self.subject = hint
        self.postponed.clear()  # after an error
        self.is_created = dict.fromkeys(self.is_created, True)
        name = self.bind(hint, value)
        while self.postponed:
            self.subject, define = self.postponed.popleft()
            define()
        return name

    def module(self, name: str) -> str:
        return self.bind(name.rpartition(".")[2], importlib.import_module(name))

    def reserve(self, hint: str) -> str:
        stem = hint if hint.isidentifier() else re.sub(r"\W+", "_", hint).lstrip("_0123456789").rstrip("_") or "value"
        stem = stem.strip("_") if stem.startswith("__") else stem  # a class would mangle it
        name, number = stem, 1
        while name in self.taken or keyword.iskeyword(name):
            number += 1
            name = f"{stem}_{number}"
        self.taken.add(name)
        return name

    def assign(self, target: str, hint: str, value: Any) -> None:
        self.statements.append(f"{target} = {self.express(hint, value)}")

    def rename(self, variable: Variable, attribute: str | Key | None) -> str:
        """Returns a variable's name in the module. Only calls read it, so its definition is postponed, which permits cycles."""
        hint, value = variable.name, variable.value
        if isinstance(value, ModuleType) and value.__name__.partition(".")[0] in guards.LOGGERS:
            value = self.stub
        elif attribute and is_setting(value, attribute) and not (self.survey and id(value) in self.survey.seen):
            value = self.excerpt(hint, value, attribute)
        key = (variable.scope, hint, id(value))
        if key in self.variables:
            return self.variables[key]
        if self.names.get(id(value)) == hint and (isinstance(value, ModuleType) or hint not in self.variables.values()):
            return self.variables.setdefault(key, hint)
        name = self.variables[key] = self.reserve(hint)
        if value is UNBOUND:
            return name
        if type(value) in IMMUTABLE or id(value) in self.names:
            self.postponed.append((hint, lambda: self.assign(name, hint, value)))
        else:
            self.names[id(value)] = name
            self.postponed.append((hint, lambda: self.bind(hint, value)))
        return name

    def excerpt(self, hint: str, settings: Any, part: str | Key) -> Any:
        """Returns the stand-in for an object of which the rewards use only some attributes or keys. The others may be credentials."""
        excerpt, parts = self.excerpts.setdefault(id(settings), ({} if isinstance(part, Key) else SimpleNamespace(), set()))
        if part in parts or isinstance(part, Key) and part.text not in settings:
            return excerpt
        parts.add(part)
        if isinstance(part, Key):
            name, accessor, value = part.text, f"[{part.text!r}]", settings[part.text]
        else:
            name, accessor, value = part, f".{part}", getattr(settings, part)
        self.postponed.append((hint, lambda: self.assign(self.bind(hint, excerpt) + accessor, name, value)))
        return excerpt

    def visit(self, value: Any) -> bool:
        """Notes a use of an object, and reports whether it is the first."""
        if id(value) in self.seen:
            self.shared.add(id(value))
        self.seen[id(value)] = value
        return id(value) not in self.shared

    def shares(self, value: Any) -> bool:
        """Reports whether an object has several uses, of which one may read or change only its parts."""
        return id(value) in self.shared or id(value) in self.excerpts

    def bind(self, hint: str, value: Any) -> str:
        """Returns the name of a value that the statements so far define."""
        self.visit(value)
        if id(value) not in self.names:
            self.names[id(value)] = self.reserve(hint)
        name = self.names[id(value)]
        if id(value) not in self.is_created:
            self.is_created[id(value)] = False
            attributes = self.create(name, hint, value)
            self.is_created[id(value)] = True
            for attribute, item in attributes.items():
                self.assign(f"{name}.{attribute}", attribute, item)
        elif not self.is_created[id(value)]:
            raise Unwritable(f"{hint} contains itself")
        return name

    def create(self, name: str, hint: str, value: Any) -> dict[str, Any]:
        """Writes the statement that makes a value, and returns the attributes that are left to assign."""
        if any(value is store for store in credentials.notebook_stores):
            getter = f"{self.module('os')}.environ.__getitem__"
            self.statements.append(f"{name} = {self.module('types')}.SimpleNamespace(get={getter}, get_secret={getter})")
        elif isinstance(value, ModuleType) and not is_own_module(value):
            self.imports.add(f"import {value.__name__}" + (f" as {name}" if name != value.__name__ else ""))
        elif path := import_path(value):
            self.imports.add(f"from {path[0]} import {path[1]}" + (f" as {name}" if name != path[1] else ""))
        elif isinstance(value, type):
            names = {} if name == value.__name__ else {"__name__": value.__name__, "__qualname__": value.__qualname__}
            return classes.define(self, name, value) | names
        elif isinstance(value, FunctionType):
            return self.create_function(name, value)
        elif is_tokenizer(value):
            self.statements.append(f"{name} = {self.module('transformers')}.AutoTokenizer.from_pretrained({value.name_or_path!r})")
            return reward_tokenizers.changed_settings(hint, value)
        elif is_plain_object(value):
            self.create_object(name, hint, value)
        else:
            self.statements.append(f"{name} = {self.construct(hint, value)}")
            if isinstance(value, functools.partial):
                return {attribute: item for attribute, item in vars(value).items() if attribute == "__name__" or attribute[:2] != "__"}
        return {}

    def create_object(self, name: str, hint: str, value: Any) -> None:
        cls = self.express("", type(value))
        self.statements.append(f"{name} = {cls}()" if type(value) is SimpleNamespace else f"{name} = object.__new__({cls})")
        self.is_created[id(value)] = True
        if state := classes.instance_state(value):
            self.statements.append(f"vars({name}).update({self.construct(hint, state)})")

    def create_function(self, name: str, function: Any) -> dict[str, Any]:
        node = self.translate(function)
        if isinstance(node, ast.Lambda):
            self.statements.append(f"{name} = {ast.unparse(node)}")
        else:
            node.name = name
            self.statements.append(ast.unparse(node))
        attributes = {key: item for key, item in vars(function).items() if key == "__wrapped__" or key[:2] != "__"}  # it has the signature
        return attributes | ({"__name__": function.__name__} if function.__name__ != getattr(node, "name", "<lambda>") else {})

    def translate(self, function: Any) -> Definition:
        """Returns a function's definition, in which each outer variable has its name in the module."""
        relocator = Relocator(function, self.rename)
        node = relocator.relocate()
        for name, value in named_literals(node):
            self.secrets.check(name, value)
        for submodule in sorted(relocator.submodules):  # as after import xml.etree.ElementTree
            package = submodule.partition(".")[0]
            has_own_name = self.names.get(id(sys.modules[package])) == package  # which an import statement assigns
            if package not in guards.LOGGERS:
                self.imports.add(f"import {submodule}" if has_own_name else f"__import__({submodule!r})")
        defaults = {name: self.express(name, value) for name, value in defaults_of(function).items()}
        parsed = {name: ast.parse(source, mode="eval").body for name, source in defaults.items()}
        node.args.defaults = [parsed[p.arg] for p in node.args.posonlyargs + node.args.args if p.arg in parsed]
        node.args.kw_defaults = [parsed.get(p.arg) for p in node.args.kwonlyargs]
        return node

    def express(self, hint: str, value: Any) -> str:
        """Returns an expression for a value. hint is the name that it has in the script."""
        if type(value) in IMMUTABLE:
            return self.construct(hint, value)
        is_shared = id(value) in self.names or self.survey is not None and self.survey.shares(value)
        if is_shared or callable(value) or isinstance(value, ModuleType) or is_plain_object(value) or is_tokenizer(value):
            own_name = getattr(value, "__name__", None)
            return self.bind(own_name if isinstance(own_name, str) else hint, value)
        return self.construct(hint, value) if self.visit(value) or self.survey else "None"

    def construct(self, hint: str, value: Any) -> str:
        """Returns an expression that makes a new object."""
        if type(value) is str:
            return self.construct_string(hint, value)
        if type(value) is float and not math.isfinite(value):
            return f"float('{value}')"
        if type(value) in (type(None), bool, int, float, bytes, range):
            self.secrets.check(hint, value)
            return repr(value)
        if type(value) in (list, tuple, set, frozenset):
            items = [self.express(hint, item) for item in value]
            listed = f"[{', '.join(items if isinstance(value, list | tuple) else sorted(items))}]"
            return listed if type(value) is list else f"{type(value).__name__}({listed})"
        if isinstance(value, dict) and origin.is_installed(type(value).__module__):
            fields = []
            for key, item in value.items():
                written = self.express("", key)
                fields.append(f"{written}: {self.express(str(key) if written == repr(key) else '', item)}")  # the key may be a secret
            arguments = [self.express(hint, value.default_factory)] if hasattr(value, "default_factory") else []
            arguments.append(f"{{{', '.join(fields)}}}")
            return arguments[0] if type(value) is dict else f"{self.express('', type(value))}({', '.join(arguments)})"
        return self.construct_object(hint, value)

    def construct_string(self, hint: str, text: str) -> str:
        pieces = self.secrets.split(hint, text)
        self.required_variables.update(pieces[1::2])
        terms = [f"{self.module('os')}.environ[{piece!r}]" if n % 2 else repr(piece) for n, piece in enumerate(pieces) if piece]
        return " + ".join(terms) or "''"

    def construct_object(self, hint: str, value: Any) -> str:
        if isinstance(value, guards.Stub):
            session.differ("reward_funcs", "their calls of a logging library do nothing")
            return f"{self.module('unittest.mock')}.MagicMock()"
        if value is os.environ:
            return f"{self.module('os')}.environ"
        if isinstance(value, re.Pattern):
            return f"{self.module('re')}.compile({self.express('', value.pattern)}, {value.flags})"
        if type(value) is collections.deque:
            return f"{self.express('', collections.deque)}({self.construct(hint, list(value))}, {value.maxlen})"
        if type(value) is getattr(sys.modules.get("numpy"), "ndarray", None) and value.dtype.kind in "biuf":
            items = self.construct(hint, value.ravel().tolist())
            return f"{self.module('numpy')}.array({items}, {value.dtype.name!r}).reshape({value.shape})"
        if isinstance(value, functools.partial):
            arguments = [self.express(hint, item) for item in (value.func, *value.args)]
            arguments += [f"{key}={self.express(key, item)}" for key, item in value.keywords.items()]
            return f"{self.module('functools')}.partial({', '.join(arguments)})"
        if options := reward_clients.arguments(value):
            return f"{self.express('', type(value))}({', '.join(f'{key}={self.express(key, item)}' for key, item in options.items())})"
        if isinstance(value, logging.Logger):
            return f"{self.module('logging')}.getLogger({self.express('', value.name)})"
        if isinstance(value, pathlib.PurePath):
            return f"{self.module('pathlib')}.Path({self.express('', str(value))})"
        if isinstance(value, MethodType):
            return f"{self.bind(type(value.__self__).__name__.lower(), value.__self__)}.{value.__name__}"
        if hasattr(value, "cache_parameters") and hasattr(value, "__wrapped__"):
            return f"{self.module('functools')}.lru_cache(**{value.cache_parameters()!r})({self.express(hint, value.__wrapped__)})"
        if type(value) in (staticmethod, classmethod):
            return f"{type(value).__name__}({self.express(hint, value.__func__)})"
        if type(value) is property:
            return f"property({', '.join(self.express(hint, part) for part in (value.fget, value.fset, value.fdel))})"
        if type(value) is functools.cached_property:
            return f"{self.module('functools')}.cached_property({self.express(hint, value.func)})"
        raise Unwritable(f"{hint or self.subject} is a {type(value).__name__}, which cannot be written as source")

    def source(self) -> str:
        head = '"""The rewards of a training script, written by gofsdp init."""\n\n' + "\n".join(sorted(self.imports))
        return "\n\n\n".join([head.rstrip(), *self.statements]) + "\n"
