"""Tools, an environment and a reward that both trainers run in internal/train/episode_trl_test.go."""

from __future__ import annotations

import json
import zlib


def times(a: int, b: int = 2) -> int:
    """Multiplies.

    Args:
        a: A factor. A negative one is an error.
        b: The other factor.
    """
    if a < 0:
        raise ValueError("below 0")
    return a * b


async def echo(text: str, count: int) -> str:
    """Repeats a text.

    Args:
        text: The text.
        count: Its number of copies.
    """
    return text * count


class Tally:
    def reset(self, start: int, **row: object) -> str:
        self.total = start
        return f" From {start}."

    def add(self, a: int) -> dict[str, int]:
        """Adds to the total.

        Args:
            a: The amount.
        """
        self.total += a
        return {"n": self.total}

    def get_reward(self) -> float:
        return self.total / 8


def messages_checksum(prompts: list[object], completions: list[object], **kwargs: object) -> list[float]:
    """Differs between the trainers if any field of a message does."""
    chats = (json.dumps([prompt, completions[i]], sort_keys=True) for i, prompt in enumerate(prompts))
    return [zlib.crc32(chat.encode()) % 1009 / 1009 for chat in chats]
