"""Prints the lengths and ties of published groups of replies as JSON, for BenchmarkDealtRows."""

import argparse
import json
from pathlib import Path

from tokenizers import Tokenizer

MAX_COMPLETION_LENGTH = 512
TEMPLATE_TOKENS = 30  # a chat template with a short system prompt


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("replies", type=Path, help="rl_raw.jsonl or math_cot_100.jsonl")
    parser.add_argument("tokenizer", help="a tokenizer.json")
    args = parser.parse_args()
    tokenizer = Tokenizer.from_file(args.tokenizer)
    groups = []
    for line in args.replies.read_bytes().splitlines():
        row = json.loads(line)
        if "rollouts" in row:
            replies = [(reply["text"], reply["correct"]) for reply in row["rollouts"]]
        else:
            replies = list(zip(row["response"], row["score"], strict=True))
        prompt = TEMPLATE_TOKENS + len(tokenizer.encode(row["question"]))
        completions = []
        rewards = set()
        for text, correct in replies:
            length = len(tokenizer.encode(text)) + 1
            completions.append(min(length, MAX_COMPLETION_LENGTH))
            rewards.add(correct and length <= MAX_COMPLETION_LENGTH)  # a cut reply loses its answer
        groups.append({"prompt": prompt, "completions": completions, "tied": len(rewards) == 1})
    print(json.dumps(groups))


if __name__ == "__main__":
    main()
