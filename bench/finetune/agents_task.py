"""The task of agents.py: a tool and a reward for both trainers, and the chats that teach a model to call the tool."""

from __future__ import annotations

import random

TURNS = 4
# Each word is one token. With the template's text around it, a result has about 100.
WORDS = "sea wind boat stone light bird town bread rain road night door fish hill song fire tree house".split()
RESULT_WORDS = 89
THOUGHT = "I do not know enough yet, so I will read one more page before I answer."


def read_page(page: int) -> str:
    """Returns a page of the diary.

    Args:
        page: Its number.
    """
    return " ".join(random.choices(WORDS, k=RESULT_WORDS))


def position(completions: list[object], **kwargs: object) -> list[float]:
    """Never ties, so that gofsdp skips no episode."""
    return [float(i) for i in range(len(completions))]


def rows() -> list[dict[str, list[object]]]:
    question = "Read the diary page by page, and then tell me what it says about the {}."
    return [{"prompt": [{"role": "user", "content": question.format(word)}]} for word in WORDS]


def chats(schema: object) -> list[dict[str, object]]:
    """Returns a chat for each row, in which every turn has about 50 tokens and calls the tool."""
    random.seed(0)
    examples: list[dict[str, object]] = []
    for row in rows():
        messages = row["prompt"]
        for page in range(1, TURNS + 1):
            call = {"type": "function", "function": {"name": "read_page", "arguments": {"page": page}}}
            messages.append({"role": "assistant", "content": THOUGHT, "tool_calls": [call]})
            messages.append({"role": "tool", "name": "read_page", "content": read_page(page)})
        examples.append({"messages": messages[:-1], "tools": [schema]})
    return examples
