"""Finds code that needs a newer Python than the 3.13 of AWS's Ray image. It runs none of that code.

The arguments are the files, and the output is a JSON list of problems. It runs in the client's Python, of any version.
"""

from __future__ import annotations

import ast
import builtins
import json
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

IMAGE_PYTHON = (3, 13)

# What 3.14 and 3.15 added. Other projects may own the bare names compression and profiling.
NEW_MODULES = """
annotationlib asyncio.graph asyncio.tools compression.bz2 compression.gzip compression.lzma compression.zlib
compression.zstd concurrent.futures.interpreter concurrent.interpreters math.integer pathlib.types profiling.sampling
profiling.tracing string.templatelib xml.utils
""".split()
NEW_BUILTINS = {"frozendict", "sentinel", "ImportCycleError"}

# The keys are parts of the parser's messages.
SYNTAX_FIXES = {"except expressions": "write except (A, B):", "t-strings": "use an f-string or str.format"}

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.GeneratorExp)
# Code in these may test the version, or catch the error.
GUARDS = (ast.If, ast.IfExp, ast.BoolOp, ast.Try, getattr(ast, "TryStar", ast.Try), ast.With)


class Problem(NamedTuple):
    line: int
    message: str
    certain: bool = True  # importing the file fails


def new_syntax(module: ast.Module) -> Iterator[Problem]:
    """Finds the syntax of 3.15, which ast.parse accepts for any feature_version."""
    for node in ast.walk(module):
        if isinstance(node, (ast.Import, ast.ImportFrom)) and getattr(node, "is_lazy", False):
            yield Problem(node.lineno, "lazy imports need Python 3.15; remove lazy, or import in the function")
        elif (isinstance(node, COMPREHENSIONS) and isinstance(node.elt, ast.Starred)) or (
            isinstance(node, ast.DictComp) and node.value is None
        ):
            yield Problem(node.lineno, "unpacking in a comprehension needs Python 3.15; use a second for clause")
        elif type(node).__name__ == "match_case":
            for part in ast.walk(vars(node)["pattern"]):
                if isinstance(part, ast.UnaryOp) and isinstance(part.op, ast.UAdd):
                    yield Problem(part.lineno, "a plus sign in a pattern needs Python 3.15; remove it")


def bound_names(tree: ast.AST) -> Iterator[str]:
    """Yields the names that the tree binds, in any scope."""
    for node in ast.walk(tree):
        if isinstance(node, ast.alias):
            yield node.asname or node.name.partition(".")[0]
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            yield node.id
        else:  # definitions, parameters, exception handlers and patterns
            yield from (name for field in ("name", "arg", "rest") if isinstance(name := getattr(node, field, 0), str))


def binds_dynamically(module: ast.Module) -> bool:
    names = {node.id for node in ast.walk(module) if isinstance(node, ast.Name)}
    return "*" in bound_names(module) or bool(names & {"globals", "locals", "vars", "exec", "builtins"})


def unguarded_nodes(parent: ast.AST, on_import: bool = True) -> Iterator[tuple[ast.AST, bool]]:
    """Yields each node outside GUARDS, and whether importing the file runs it."""
    for node in ast.iter_child_nodes(parent):
        if not isinstance(node, GUARDS):
            yield node, on_import
            yield from unguarded_nodes(node, on_import and not isinstance(node, (*FUNCTIONS, ast.Lambda)))


def imported_names(node: ast.Import | ast.ImportFrom) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    return [] if node.level else [f"{node.module}.{alias.name}" for alias in node.names]


def new_names(module: ast.Module, local_modules: set[str]) -> Iterator[Problem]:
    """Finds the standard modules and builtins that the image lacks."""
    missing_builtins = set() if binds_dynamically(module) else NEW_BUILTINS.difference(bound_names(module))
    for node, on_import in unguarded_nodes(module):
        if isinstance(node, ast.Name) and node.id in missing_builtins:
            yield Problem(node.lineno, f"the builtin {node.id} needs Python 3.15; replace it", on_import)
        elif isinstance(node, (ast.Import, ast.ImportFrom)):
            for name in NEW_MODULES:
                is_imported = any(f"{imported}.".startswith(f"{name}.") for imported in imported_names(node))
                if is_imported and name.partition(".")[0] not in local_modules:
                    message = f"the module {name} needs a newer Python; use an older module or a package"
                    yield Problem(node.lineno, message, on_import)


def evaluated_names(node: ast.AST | None) -> Iterator[ast.Name]:
    if isinstance(node, ast.Name):
        yield node
    elif node and not isinstance(node, (*GUARDS, *COMPREHENSIONS, ast.DictComp, ast.Lambda, ast.NamedExpr)):
        for child in ast.iter_child_nodes(node):
            yield from evaluated_names(child)


def undefined_in_annotations(body: Iterable[ast.stmt], outer: set[str]) -> Iterator[Problem]:
    """Follows a module's or a class's statements in order. Before 3.14, a definition evaluates its annotations."""
    defined = set(outer)
    for statement in body:
        visible = defined | {parameter.name for parameter in getattr(statement, "type_params", [])}
        annotations: list[ast.expr | None] = []
        if isinstance(statement, ast.ClassDef):
            yield from undefined_in_annotations(statement.body, visible)
            defined.add(statement.name)
        elif isinstance(statement, FUNCTIONS):
            annotations = [node.annotation for node in ast.walk(statement.args) if isinstance(node, ast.arg)]
            annotations.append(statement.returns)
            defined.add(statement.name)
        elif isinstance(statement, ast.If) and ast.unparse(statement.test).split(".")[-1] == "TYPE_CHECKING":
            defined.update(*map(bound_names, statement.orelse))
        else:
            defined.update(bound_names(statement))
            if isinstance(statement, ast.AnnAssign):
                annotations = [statement.annotation]
                visible |= defined
        for annotation in annotations:
            for name in evaluated_names(annotation):
                if name.id not in visible and not name.id.startswith("__"):
                    yield Problem(
                        name.lineno,
                        f"{name.id} is not defined when this annotation is evaluated; "
                        "start the file with: from __future__ import annotations",
                    )


def annotation_problems(module: ast.Module) -> Iterator[Problem]:
    imports = [name for node in module.body if isinstance(node, ast.ImportFrom) for name in imported_names(node)]
    if "__future__.annotations" not in imports and not binds_dynamically(module):
        global_names = [name for node in ast.walk(module) if isinstance(node, ast.Global) for name in node.names]
        # The image's builtins that an older client lacks.
        other_builtins = ["BaseExceptionGroup", "ExceptionGroup", "EncodingWarning", "PythonFinalizationError"]
        yield from undefined_in_annotations(module.body, {*dir(builtins), *other_builtins, *NEW_BUILTINS, *global_names})


def find_problems(file: str, local_modules: set[str]) -> list[Problem]:
    try:
        module = ast.parse(Path(file).read_bytes(), feature_version=min(IMAGE_PYTHON, sys.version_info[:2]))
        compile(module, file, "exec", dont_inherit=True)
    except OSError:
        return []  # reward.CheckSource reports it
    except SyntaxError as error:
        if sys.version_info < IMAGE_PYTHON:
            return []  # the image may accept it
        fixes = [fix for part, fix in SYNTAX_FIXES.items() if part in error.msg]
        return [Problem(error.lineno or 1, f"{error.msg}; {fixes[0] if fixes else 'correct the syntax'}")]
    return sorted({*new_syntax(module), *new_names(module, local_modules), *annotation_problems(module)})


if __name__ == "__main__":
    files = sys.argv[1:]
    local = {part for file in files for part in Path(file).with_suffix("").parts}
    print(json.dumps([{"file": file, **p._asdict()} for file in files for p in find_problems(file, local)]))
