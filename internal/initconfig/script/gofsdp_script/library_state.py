"""Finds the script's statements that configure a library which its rewards use."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator

from . import origin, session
from .definitions import Unwritable
from .writer import Writer

# Their calls download, seed or log, or configure the trainer. The worker seeds the generators itself.
UNCONFIGURED = frozenset({"torch", "transformers", "trl", "datasets", "numpy", "loguru"})


def imported_libraries(tree: ast.AST) -> dict[str, str]:
    """Returns the installed module that each name of an import statement stands for."""
    modules = {}
    for alias in (alias for node in ast.walk(tree) if isinstance(node, ast.Import) for alias in node.names):
        package = alias.name.partition(".")[0]
        modules[alias.asname or package] = alias.name if alias.asname else package
    return {name: module for name, module in modules.items() if module in sys.modules and origin.is_installed(module)}


def library_statements(sources: dict[str, str]) -> Iterator[tuple[str, ast.stmt, list[str]]]:
    """Yields the place of each call or assignment on a library's attribute, the statement, and the module with the attribute's path."""
    for file, source in sources.items():
        tree = ast.parse(source)
        libraries = imported_libraries(tree)
        for node in ast.walk(tree):
            match node:
                case ast.Expr(value=ast.Call(func=target)) | ast.Assign(targets=[target]) | ast.AugAssign(target=target):
                    name, *path = ast.unparse(target).split(".")
                    if name in libraries and path and all(part.isidentifier() for part in path):
                        yield origin.place(file, node.lineno), node, [libraries[name], *path]


def carry(writer: Writer, sources: dict[str, str]) -> None:
    """Repeats the script's assignments to the variables of the rewards' libraries, and names its calls of those libraries."""
    rewards = ast.parse(writer.source())
    used = {module.partition(".")[0] for module in imported_libraries(rewards).values()} - UNCONFIGURED - {"sys"}
    carried = {tuple(path) for _, _, path in library_statements({"": writer.source()})}  # by the rewards' own statements
    for place, node, path in library_statements(sources):
        package, name = path[0].partition(".")[0], ".".join(path)
        if package not in used or tuple(path) in carried:
            continue
        carried.add(tuple(path))
        module = sys.modules[path[0]]
        if isinstance(node, ast.Expr):
            if package not in sys.stdlib_module_names:
                session.differ("reward_funcs", f"the run does not call {name}, as {place} does; if they need that, call it inside a reward")
        elif len(path) == 2 and hasattr(module, path[1]):
            try:
                value = writer.write(path[1], getattr(module, path[1]))
                writer.statements.append(f"{writer.module(path[0])}.{path[1]} = {value}")
            except Unwritable as error:
                session.refuse("reward_funcs", f"the script changes {name}, and {error}; set it inside a reward", place)
        else:
            session.differ("reward_funcs", f"the run does not set {name}, as {place} does; if they need that, set it inside a reward")
