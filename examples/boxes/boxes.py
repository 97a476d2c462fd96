"""An environment and a reward with TRL's signatures. As a script, it writes their data into the working directory.

The model is asked what is in a box. The item may have moved to other boxes, which only the tool reveals.
"""

from __future__ import annotations

import json
import random
import re
from typing import Any

ITEMS = {
    "train": "shoe hat lamp book ball cup key map pen sock ring drum".split(),
    "test": "fork coin bell doll rope comb belt mug kite flag brush clock".split(),
}
# The schema that trainers derive from Boxes.look.
PARAMETERS = {
    "type": "object",
    "properties": {"box": {"type": "integer", "description": "Its number."}},
    "required": ["box"],
}
LOOK = {"type": "function", "function": {"name": "look", "description": "Looks in a box.", "parameters": PARAMETERS}}

Message = dict[str, Any]


class Boxes:
    def reset(self, items: str = "train", moves: int | None = None, **row: object) -> str:
        self.item = random.choice(ITEMS[items])
        self.path = random.sample(range(10, 100), 1 + (random.randrange(3) if moves is None else moves))
        return f"What did I put in box {self.path[0]}?"

    def look(self, box: int) -> str:
        """Looks in a box.

        Args:
            box: Its number.
        """
        if box == self.path[-1]:
            return f"One {self.item}."
        return f"Moved to box {self.path[self.path.index(box) + 1]}." if box in self.path else "Nothing."


class BlankBoxes(Boxes):
    """A control: a model that still scores well here does not depend on its tool."""

    def look(self, box: int) -> str:
        """Looks in a box.

        Args:
            box: Its number.
        """
        return ""


def right_item(completions: list[list[Message]], environments: list[Boxes], **kwargs: object) -> list[float]:
    """Gives 1 if the last message is the item and no other word."""
    answers = [
        re.findall(r"\w+", c[-1]["content"].lower()) if c[-1]["role"] == "assistant" else [] for c in completions
    ]
    return [float(answer == [environments[i].item]) for i, answer in enumerate(answers)]


def demonstration(moves: int, gives_up: bool) -> Message:
    """Returns a chat for the warm start."""
    boxes = Boxes()
    messages: list[Message] = [{"role": "user", "content": boxes.reset(moves=moves)}]
    for box in boxes.path[:1] if gives_up else boxes.path:
        call = {"type": "function", "function": {"name": "look", "arguments": {"box": box}}}
        messages.append({"role": "assistant", "content": "", "tool_calls": [call]})
        messages.append({"role": "tool", "name": "look", "content": boxes.look(box)})
    messages.append({"role": "assistant", "content": "unknown" if gives_up else boxes.item})
    return {"messages": messages, "tools": [LOOK]}


def main() -> None:
    random.seed(0)
    # Most demonstrations with a move give up, so the warm start leaves something to learn.
    kinds = [(0, False)] * 24 + [(1, True)] * 16 + [(1, False)] * 8
    files = {
        "boxes-warm.jsonl": [demonstration(*kind) for kind in kinds],
        "boxes-train.jsonl": [{"id": i, "items": "train"} for i in range(200)],
        "boxes-test.jsonl": [{"id": i, "items": "test"} for i in range(100)],
    }
    for name, rows in files.items():
        with open(name, "w") as file:
            file.writelines(json.dumps(row) + "\n" for row in rows)


if __name__ == "__main__":
    main()
