"""Functions for train.grpo.advantages, which internal/train/grpo_trl_test.go compares with TRL."""

from __future__ import annotations

import math


def by_token(advantages: list[float], logprobs: list[list[float]], entropies: list[list[float]]) -> list[list[float]]:
    """Gives one completion's tokens advantages of both signs."""
    return [[a * math.sin(p + entropies[i][k]) for k, p in enumerate(logprobs[i])] for i, a in enumerate(advantages)]


def listwise(advantages: list[float], logprobs: list[list[float]], **kwargs: object) -> list[float]:
    """Returns the negated gradient of GroupLossTrainer's loss in replay.py."""
    odds = [math.exp(sum(row) / len(row)) for row in logprobs]
    shares = [x / sum(odds) for x in odds]
    expected = sum(a * shares[i] for i, a in enumerate(advantages))
    return [shares[i] * (a - expected) / len(logprobs[i]) for i, a in enumerate(advantages)]
