"""Rewards that both trainers run in internal/train/grpo_trl_test.go. A row's `kind` selects the case that its group covers."""

from __future__ import annotations


def checksum(completion_ids: list[list[int]], kind: list[str], **kwargs: object) -> list[float | None]:
    def score(i: int) -> float | None:
        if kind[i] == "tied":
            return 0.25
        if kind[i] == "unscored" or kind[i] == "partial" and len(completion_ids[i]) <= 2:
            return None
        return sum(completion_ids[i]) % 17 / 16

    return [score(i) for i in range(len(kind))]


def brevity(completion_ids: list[list[int]], kind: list[str], **kwargs: object) -> list[float | None]:
    """In a partial group, a completion of one token has no score at all, and one of two tokens only this one."""
    return [
        1 / len(ids) if kind[i] == "scored" or kind[i] == "partial" and len(ids) > 1 else None
        for i, ids in enumerate(completion_ids)
    ]
