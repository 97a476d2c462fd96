"""Turns the items of GRPO's datasets into rows that JSON can hold, and refuses those that rewards would see changed."""

from __future__ import annotations

import ast
import itertools
import math
from collections.abc import Iterator
from typing import Any

from . import images, inspection, origin, session

REPEATED_READS = 64  # that must give the same row


def names_read(source: str) -> set[str]:
    """Returns the names by which source may read a column: the parameters that it uses, and with **kwargs, strings that may be keys."""
    nodes = list(ast.walk(ast.parse(source)))
    compared = {part for node in nodes if isinstance(node, ast.Compare) for part in (node.left, *node.comparators)}
    keys = {str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in compared}
    names: set[str] = set()
    for node in nodes:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            used = {part.id for part in ast.walk(node) if isinstance(part, ast.Name)}
            names |= used & {parameter.arg for parameter in node.args.args + node.args.kwonlyargs}
            if node.args.kwarg and node.args.kwarg.arg in used:
                names |= keys
    return names


class Reader:
    def __init__(self, trainer: Any) -> None:
        self.trainer = trainer
        self.processor = getattr(trainer.processing_class, "image_processor", None)
        self.changed: dict[str, str] = {}  # for each column whose values a row cannot hold, the change and its fix

    def image(self, column: str, value: Any) -> Any:
        """Returns the name of a file in place of each image or path that the trainer gives its processor."""
        if isinstance(value, list | tuple):
            return [self.image(column, item) for item in value]
        if value is None or self.processor is None:
            return self.cell(column, value)
        self.changed[column] = "gives it file names, not the images; put what the reward needs in another column"
        return images.save_prompt_image(self.processor, value)

    def cell(self, column: str, value: Any) -> Any:
        if isinstance(value, float) and not math.isfinite(value):
            self.changed.setdefault(column, f"cannot give it {value}; store None or a string instead")
            return None
        if isinstance(value, int | float | str | None):
            return value
        if isinstance(value, list):
            return [self.cell(column, item) for item in value]
        if isinstance(value, dict):
            is_image = column == "prompt" and value.get("type") == "image"
            return {
                key: self.image(key, item) if is_image and key == "image" else self.cell(column, item)
                for key, item in value.items()
            }
        if getattr(value, "ndim", None) == 0:
            return self.cell(column, value.item())
        change = f"cannot give it a {type(value).__name__}; store strings, numbers or lists, and convert them there"
        self.changed.setdefault(column, change)
        if isinstance(value, tuple) or hasattr(value, "tolist"):
            return self.cell(column, list(value) if isinstance(value, tuple) else value.tolist())
        return None if " at 0x" in str(value) else str(value)  # an address differs between reads

    def row(self, item: dict[str, Any]) -> dict[str, Any]:
        shown = "images" if "images" in item else "image"
        if item.get(shown) and "<|image_pad|>" in str(item.get("prompt")):
            text = "it is rendered text with an image; keep it a list of messages, whose completions the rewards then get as messages"
            session.refuse("prompt", text, self.trainer.gofsdp_place, fatal=True)
        return {name: (self.image if name == shown else self.cell)(name, value) for name, value in item.items()}

    def read(self, dataset: Any, limit: int | None) -> Iterator[dict[str, Any]]:
        """Yields the rows of a dataset. limit bounds the items of a stream."""
        if not hasattr(dataset, "__len__"):
            yield from map(self.row, itertools.islice(dataset, limit))
            return
        rows = map(self.row, dataset)
        first = list(itertools.islice(rows, REPEATED_READS))
        for index, row in itertools.islice(itertools.cycle(enumerate(first)), REPEATED_READS):
            if self.row(dataset[index]) != row:
                text = "a second read gives another row, and the run repeats one; remove the random transform"
                session.refuse("transform", text, self.trainer.gofsdp_place)
                break
        yield from itertools.chain(first, rows)

    def check_rewards(self, source: str) -> None:
        """Refuses the rewards, whose source is given, if they read a column that has changed."""
        functions = [function for function in map(origin.foreign_function, self.trainer.reward_funcs) if function]
        for column in sorted(self.changed.keys() & names_read(source)):
            readers = (function for function in functions if column in inspection.names_in(function.__code__))
            place = next(map(origin.place_of, readers), self.trainer.gofsdp_place)
            text = f"a reward reads the column {column}, and the run {self.changed[column]}"
            session.refuse("reward_funcs", text, place)
