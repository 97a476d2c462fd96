"""Finds what the script would do after the call at which init ends it: more training, and its finally blocks."""

from __future__ import annotations

import ast
import linecache
import re
import threading
from collections.abc import Iterator
from types import FrameType, FunctionType
from typing import Any

from . import cells, origin, session

KEY = "stages"
ADVICE = "a run is one stage, so import this one alone, and then the next with its result as the model"
Loop = ast.For | ast.AsyncFor | ast.While
Function = ast.FunctionDef | ast.AsyncFunctionDef
UNKNOWN = object()
PURE_CALL = re.compile(r"range|len|enumerate|zip|sorted|list|tqdm|getattr|.*\.(items|keys|values|get|split|getenv)")
LAUNCH_CALL = re.compile(r"subprocess\.\w+|os\.(system|exec\w+)|Popen|check_(call|output)")
later_cells: dict[str, list[tuple[str, str]]] = {}  # the names and texts of the cells after each of a notebook


def parse(source: str) -> list[ast.stmt]:
    try:
        return ast.parse(source).body
    except SyntaxError:
        return []


def evaluate(node: ast.expr, variables: dict[str, Any]) -> Any:
    """Returns the present value of an expression that has no effect, or UNKNOWN."""
    if any(isinstance(part, ast.Call) and not PURE_CALL.fullmatch(ast.unparse(part.func)) for part in ast.walk(node)):
        return UNKNOWN
    try:
        return eval(ast.unparse(node), variables | {"tqdm": lambda items, **_: items})
    except Exception:
        return UNKNOWN


def repeats(loop: Loop, variables: dict[str, Any]) -> bool:
    """Reports whether a loop may have more than one iteration."""
    if isinstance(loop, ast.While):
        return True
    items = loop.iter
    while isinstance(items, ast.Call) and ast.unparse(items.func) in ("enumerate", "zip") and items.args:
        items = items.args[0]
    values = evaluate(items, variables)
    return not hasattr(values, "__len__") or len(values) > 1


def enclosing(block: list[ast.stmt], line: int) -> list[tuple[ast.stmt, list[ast.stmt]]]:
    """Returns the statements around a line, from the innermost, each with those that follow it in its block."""
    for index, statement in enumerate(block):
        if statement.lineno <= line <= (statement.end_lineno or 0):
            holders = [statement, *getattr(statement, "handlers", []), *getattr(statement, "cases", [])]
            blocks = (getattr(holder, field, []) for holder in holders for field in ("body", "orelse", "finalbody"))
            return [step for inner in blocks for step in enclosing(inner, line)] + [(statement, block[index + 1 :])]
    return []


class Search:
    """Walks the code that runs after a frame's current line."""

    def __init__(self, frame: FrameType, launches: bool) -> None:
        self.frame = frame
        self.launches = launches
        self.variables = {**frame.f_globals, **frame.f_locals}
        self.functions: dict[str, tuple[str, Function]] = {}  # that later code defines, with their files
        self.visited: set[tuple[str, int]] = set()

    def definition(self, callee: ast.expr) -> tuple[str, Function] | None:
        """Returns the script's function that an expression names."""
        if known := self.functions.get(ast.unparse(callee)):
            return known
        value = evaluate(callee, self.variables)
        value = value.__func__ if type(value).__name__ == "method" else value
        if type(value) is not FunctionType or origin.is_installed(value.__module__):
            return None
        file, line = value.__code__.co_filename, value.__code__.co_firstlineno
        nodes = (node for statement in parse("".join(linecache.getlines(file))) for node in ast.walk(statement))
        found = (node for node in nodes if isinstance(node, Function) and node.name == value.__name__ and node.lineno >= line)
        return next(((file, node) for node in found), None)

    def is_trainer(self, node: ast.expr) -> bool:
        name = ast.unparse(node.func if isinstance(node, ast.Call) else node)
        return bool(re.search(r"(?i)trainer\w*$", name)) or hasattr(evaluate(node, self.variables), "gofsdp_place")

    def walk(self, file: str, node: ast.AST, is_certain: bool) -> Iterator[tuple[str, bool]]:
        """Yields the line of each call that trains, and whether no unknown condition precedes it."""
        parts = list(ast.iter_child_nodes(node))
        if isinstance(node, Function):
            self.functions[node.name], parts = (file, node), []
        elif isinstance(node, ast.ClassDef | ast.Lambda | ast.ExceptHandler):
            parts = []
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            self.variables.pop(node.id, None)
        elif isinstance(node, ast.If):
            condition = evaluate(ast.UnaryOp(ast.Not(), node.test), self.variables)
            is_certain = is_certain and condition is not UNKNOWN
            parts = parts if condition is UNKNOWN else list(node.orelse if condition else node.body)
        elif isinstance(node, ast.Call):
            yield from self.walk_call(file, node, is_certain)
        for part in parts:
            yield from self.walk(file, part, is_certain)

    def walk_call(self, file: str, call: ast.Call, is_certain: bool) -> Iterator[tuple[str, bool]]:
        name, place = ast.unparse(call.func), origin.place(file, call.lineno)
        if isinstance(call.func, ast.Attribute) and call.func.attr == "train" and self.is_trainer(call.func.value):
            yield place, is_certain
        elif found := self.definition(call.func):
            if (key := (found[0], found[1].lineno)) not in self.visited:
                self.visited.add(key)
                inner = Search(self.frame, self.launches)
                inner.functions, inner.visited = self.functions, self.visited
                inner.variables = {name: value for name, value in self.variables.items() if callable(value)}  # the rest may differ
                calls = [certain for statement in found[1].body for _, certain in inner.walk(found[0], statement, is_certain)]
                yield from [(place, any(calls))] if calls else []
        elif name.endswith(".train") and not re.search(r"(?i)model|net", name):  # a module's train() sets its mode
            yield place, False
        elif self.launches and LAUNCH_CALL.fullmatch(name):
            yield place, False

    def report(self, file: str, statements: list[ast.stmt]) -> None:
        for statement in statements:
            for place, is_certain in self.walk(file, statement, True):
                if is_certain:
                    session.refuse(KEY, f"the script trains again here; {ADVICE}", place)
                else:
                    session.differ(KEY, f"{place} may train again, and did not run")

    def run(self) -> None:
        file, skipped_to = self.frame.f_code.co_filename, None
        for statement, following in enclosing(parse("".join(linecache.getlines(file))), self.frame.f_lineno):
            place = origin.place(file, statement.lineno)
            if isinstance(statement, Function):
                return
            if (final := getattr(statement, "finalbody", None)) and self.frame.f_lineno < final[0].lineno:
                session.differ("", f"the finally block at {origin.place(file, final[0].lineno)} did not run")
            if isinstance(statement, Loop):
                if skipped_to is None and self.frame.f_lineno > statement.lineno and repeats(statement, self.variables):
                    session.refuse(KEY, f"the script trains in this loop; {ADVICE}", place)
                skipped_to = None if skipped_to is ast.Break else skipped_to
            if skipped_to is None:
                rest = [statement, *following]
                jump = next((part for part in rest if isinstance(part, ast.Break | ast.Return | ast.Raise)), None)
                self.report(file, rest[1 : rest.index(jump) + 1] if jump else following)
                skipped_to = type(jump) if jump else None
        for name, text in later_cells.get(file, []):
            self.report(name, parse(cells.translate(text, self.variables)))


def claim_job() -> None:
    """Lets only the first of several processes describe its job, since they share the files for it."""
    try:
        (session.DIRECTORY / "claimed").touch(exist_ok=False)
    except FileExistsError:
        session.refuse(KEY, f"the script trains in several processes; {ADVICE}")
        threading.Event().wait()  # until the first ends this one


def check(launches: bool = False) -> None:
    """Refuses or names each later stage. launches says that the job is in a child, as a later one may be."""
    for frame in list(origin.callers()):
        if not origin.is_installed(origin.module_of(frame)):
            Search(frame, launches).run()
