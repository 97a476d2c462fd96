"""Rewards for the prompts of words.py."""

import re

Chat = list[dict[str, str]]


def uses_word(completions: list[Chat], word: list[str], **kwargs: object) -> list[float]:
    """Gives 1 for a reply that has its row's word."""
    replies = [completion[0]["content"].lower() for completion in completions]
    return [float(word[i] in re.findall(r"\w+", reply)) for i, reply in enumerate(replies)]


def short_sentence(completions: list[Chat], **kwargs: object) -> list[float]:
    """Gives 1 for one sentence of 4 to 7 words, and 0.2 less for each word too many or too few."""
    rewards = []
    for completion in completions:
        reply = completion[0]["content"].strip()
        count = len(reply.split())
        distance = max(4 - count, count - 7, 0)
        is_sentence = re.fullmatch(r"[A-Z][^.!?\n]*[.!?]", reply)
        rewards.append(max(1 - 0.2 * distance, 0) if is_sentence else 0.0)
    return rewards
