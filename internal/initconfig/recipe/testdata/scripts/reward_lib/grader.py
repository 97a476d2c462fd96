"""A module that only reward_state.py's import path has."""

BONUS = 0
best = 0


def grade(text):
    return len(text) + BONUS + best
