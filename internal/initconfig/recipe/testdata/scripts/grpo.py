"""GRPOTrainer with rewards of many kinds. With --scores, it prints their scores of some replies instead of training."""

import argparse
import dataclasses
import functools
import json
import os
import re
from collections import Counter
from fractions import Fraction

import helpers

parser = argparse.ArgumentParser()
parser.add_argument("--scores", action="store_true")
parser.add_argument("--limit", type=int, default=9)
parser.add_argument("--hf_token", default="hf_" + "planted0" * 5)
options = parser.parse_args()
NUMBER = re.compile(r"\d+(/\d+)?")
KEY = os.environ["JUDGE_API_KEY"]
os.environ["REPEAT_COST"] = "3"
calls = 0


def parse(text: str) -> Fraction | None:
    match = NUMBER.search(text)
    return Fraction(match[0]) if match else None


def logged(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        global calls
        calls += 1
        return [score + calls / 100 for score in function(*args, **kwargs)]

    return wrapper


@logged
def correct(completions, solution, **kwargs):
    return [float(parse(helpers.text_of(c)) == Fraction(s)) for c, s in zip(completions, solution, strict=True)]


def shorter_than(limit):
    def short(completions, bonus=options.limit / 10, **kwargs):
        return [bonus * (len(helpers.text_of(c)) < limit + options.limit) for c in completions]

    return short


def repeats(completions, scale, **kwargs):
    cost = scale * repeats.weight * int(os.environ.get("REPEAT_COST", "1"))
    return [-cost * max(Counter(helpers.text_of(c) + " ").values()) for c in completions]


repeats.weight = 2


@dataclasses.dataclass
class Judge:
    weights: dict

    def __call__(self, completions, **kwargs):
        return [self.score(helpers.text_of(c)) for c in completions]

    def score(self, text):
        return len(KEY) + sum(weight for word, weight in self.weights.items() if word in text)


judge = Judge({"is": 0.5})
judge.__name__ = "judge"
scaled = functools.partial(repeats, scale=0.25)
scaled.__name__ = "scaled"
rewards = [correct, shorter_than(1), shorter_than(20), scaled, judge, lambda completions, **_: [1.0] * len(completions)]
if options.scores:
    print(json.dumps(helpers.scores(rewards)))
else:
    from datasets import load_dataset
    from trl import GRPOConfig, GRPOTrainer

    rows = load_dataset("json", data_files="data/swift_prompts.jsonl", split="train").rename_column(
        "messages", "prompt"
    )
    config = GRPOConfig("out", per_device_train_batch_size=2, num_generations=4, max_completion_length=8, use_vllm=True)
    GRPOTrainer("Qwen2.5-tiny", rewards, config, rows).train()
