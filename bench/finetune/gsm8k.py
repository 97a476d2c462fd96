"""Reads GSM8K's problems and worked solutions as chats: the benchmarks' free text.

Data: GSM8K by OpenAI (Cobbe et al., 2021), MIT license.
"""

import json
import sys
from pathlib import Path

from banking77 import Record


def chats(path: Path, max_characters: int = sys.maxsize) -> list[Record]:
    """Returns the rows whose question and answer together have at most max_characters."""
    rows = map(json.loads, path.read_bytes().splitlines())
    return [
        {"messages": [{"role": "user", "content": row["question"]}, {"role": "assistant", "content": row["answer"]}]}
        for row in rows
        if len(row["question"]) + len(row["answer"]) <= max_characters
    ]
