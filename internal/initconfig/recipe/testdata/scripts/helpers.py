"""A module beside grpo.py."""


def text_of(completion):
    return completion[0]["content"]


def scores(rewards):
    replies = [[{"role": "assistant", "content": text}] for text in ("It is 6/2.", "No", "Well, it is surely 4.")]
    return [reward(completions=replies, solution=["3", "1", "5"]) for reward in rewards]
