"""Prints the line at which importing a file would call a trainer's train(), if any. It runs none of its code."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator

# Code in these may not run on import, and a guess must not refuse a file.
CONDITIONAL = (ast.If, ast.IfExp, ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda, ast.ExceptHandler)


def unconditional_nodes(nodes: list[ast.stmt] | Iterator[ast.AST]) -> Iterator[ast.AST]:
    for node in nodes:
        if not isinstance(node, CONDITIONAL):
            yield node
            yield from unconditional_nodes(ast.iter_child_nodes(node))


def makes_trainer(node: ast.AST | None) -> bool:
    return isinstance(node, ast.Call) and ast.unparse(node.func).endswith("Trainer")


def find_training(body: list[ast.stmt], trainers: set[str], functions: dict[str, ast.FunctionDef]) -> int:
    """Follows calls of the file's own functions, each once."""
    for node in unconditional_nodes(body):
        if isinstance(node, ast.Assign) and makes_trainer(node.value):
            trainers = trainers | set(map(ast.unparse, node.targets))
        elif isinstance(node, ast.AnnAssign) and makes_trainer(node.value):
            trainers = trainers | {ast.unparse(node.target)}
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "train":
            if makes_trainer(node.func.value) or ast.unparse(node.func.value) in trainers | {"trainer"}:
                return node.lineno
        elif isinstance(node, ast.Call) and (function := functions.pop(ast.unparse(node.func), None)):
            if find_training(function.body, trainers, functions):
                return node.lineno
    return 0


if __name__ == "__main__":
    module = ast.parse(sys.stdin.buffer.read())
    if line := find_training(module.body, set(), {f.name: f for f in module.body if isinstance(f, ast.FunctionDef)}):
        print(line, end="")
