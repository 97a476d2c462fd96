"""Imports the user's files."""

from __future__ import annotations

import functools
import importlib.machinery
import importlib.util
import os
import random
import sys
from types import ModuleType
from typing import Any

from .errors import RewardError, describe_exception
from .messages import LoadRequest

ALIAS = """import importlib.util, sys
spec = importlib.util.spec_from_file_location(__name__, {!a})
sys.modules[__name__] = module = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
"""


def extend_import_path(first: list[str], last: list[str]) -> None:
    """Adds directories before and after the installed packages. None of them shadows the standard library."""
    stdlib = os.path.dirname(random.__file__)
    end = 1 + max(i for i, entry in enumerate(sys.path) if entry == stdlib or entry.endswith("lib-dynload"))
    sys.path[end:end] = first
    sys.path += last


def import_file(path: str, name: str, ambiguous: bool) -> ModuleType:
    """Imports a file once, under its own name unless another module has that.

    An alias is a file on the import path, so that the processes of a spawned pool can import it too.
    """
    try:
        spec = importlib.util.find_spec(name)
    except (ImportError, ValueError):
        spec = None
    if ambiguous or not (spec and spec.origin and os.path.realpath(spec.origin) == path):
        name, directory = f"gofsdp_reward_{abs(hash(path))}", sys.argv[1]
        if directory not in sys.path:
            os.mkdir(directory, 0o700)
            sys.path.append(directory)
        with open(os.path.join(directory, name + ".py"), "w") as alias:
            alias.write(ALIAS.format(path))
        importlib.invalidate_caches()
    return importlib.import_module(name)


def describe_hidden_packages(directories: list[str]) -> str:
    """Names the modules in directories that were imported in place of installed packages."""
    installed = [entry for entry in sys.path if os.path.basename(entry) in ("site-packages", "dist-packages")]
    hiding = []
    for directory in dict.fromkeys(directories):
        for name, module in list(sys.modules.items()):
            file = os.path.join(directory, name + ".py")
            if "." not in name and os.path.isfile(file) and getattr(module, "__file__", None) == file:
                spec = importlib.machinery.PathFinder.find_spec(name, installed)
                if spec and spec.origin and spec.origin != file:
                    hiding.append(
                        f"{file} hides the installed package {name}; rename the file if you need that package"
                    )
    return "; ".join(hiding)


def find_object(module: ModuleType, name: str) -> Any:
    return functools.reduce(getattr, name.split("."), module)


class Importer:
    def __init__(self) -> None:
        self.directory = os.getcwd()  # a module may change it

    def resolve(self, paths: list[str] | None) -> list[str]:
        return [os.path.realpath(os.path.join(self.directory, path)) for path in paths or []]

    def import_module(self, request: LoadRequest) -> ModuleType:
        """Imports the file of FILE.py:NAME."""
        file = request["function"].rpartition(":")[0]
        path, *first = self.resolve([file, *(request["path"] or [])])
        extend_import_path(first, self.resolve(request["last_path"]))
        try:
            return import_file(path, request["module"], request["ambiguous"])
        except (ImportError, AttributeError) as error:
            if hidden := describe_hidden_packages(first):
                raise RewardError("{}; {}", describe_exception(error, request["function"]), hidden) from error
            raise

    def import_object(self, request: LoadRequest) -> tuple[str, Any]:
        """Returns the name and the value that FILE.py:NAME refers to."""
        name = request["function"].rpartition(":")[2]
        return name, find_object(self.import_module(request), name)
