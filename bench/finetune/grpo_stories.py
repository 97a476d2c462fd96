"""The task of grpo.py's comparison with long replies: prompts for stories, and a reward for both trainers."""

from itertools import product

PROMPT = (
    "Write a long story for children about {}. Set it in a small town by the sea, during the last week of summer. "
    "Describe the main character, the weather and the harbor in detail. Include a problem, two failed attempts to "
    "solve it, and a happy ending. Use at least six paragraphs, and do not stop early."
)


def rows() -> list[dict[str, object]]:
    """Returns chats of about 104 tokens."""
    characters = ("a baker", "an old sailor", "two curious sisters", "a very shy lighthouse keeper")
    companions = ("a cat", "a lost whale", "a talking silver fish", "the robot that repairs the boats")
    return [{"prompt": [{"role": "user", "content": PROMPT.format(f"{a} and {b}")}]} for a, b in product(characters, companions)]


def variety(completion_ids: list[list[int]], **kwargs: object) -> list[float]:
    """Counts distinct tokens. The fraction breaks ties, so that gofsdp skips no completion."""
    return [len(set(ids)) + sum(ids) % 997 / 997 for ids in completion_ids]
