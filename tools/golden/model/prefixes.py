"""Makes fsdp/testdata/prefixes: transformers' losses and gradients on separate examples.

    VENV/bin/python prefixes.py ../../../fsdp/testdata/prefixes

The examples are grouped into sequences. Tests lay each sequence out as a prefix tree and must
get the same results. Models and weights are those of make.py's cases of the same names.
"""

import json
import random
import sys
from pathlib import Path
from typing import Any

import torch
from make import QWEN2_UNTIED, QWEN3, QWEN3_5, QWEN3_5_MOE, VERSIONS, build, cross_entropy, gradients
from safetensors.numpy import save_file

Example = dict[str, list[Any]]


def chat(*turns: list[int]) -> Example:
    """Joins alternating prompts and replies. Only the replies are trained."""
    tokens = [token for turn in turns for token in turn]
    labels = [token if i % 2 else -1 for i, turn in enumerate(turns) for token in turn]
    return {"ids": tokens[:-1], "targets": labels[1:]}


def sequences(rng: random.Random, vocab: int) -> dict[str, list[Example]]:
    """Eight sequences, each of at most 80 rows after sharing."""

    def text(low: int, high: int) -> list[int]:
        return [rng.randrange(vocab) for _ in range(rng.randint(low, high))]

    system, other, question, reply = text(12, 16), text(6, 9), text(3, 5), text(3, 5)
    return {
        "no targets": [chat(system + text(2, 6)) for _ in range(3)],
        "no common prefix": [chat(text(3, 9), text(1, 6)) for _ in range(5)],
        "identical examples": [chat(system + question, reply) for _ in range(4)],
        "one example is a prefix of another": [
            chat(system + question, reply),
            chat(system + question, reply + text(2, 4)),
            chat(system + question + reply + text(2, 4), text(2, 4)),
            chat(system, question),
        ],
        "several system prompts": [
            chat(rng.choice([system, other, system[:5] + other]) + text(1, 3), text(1, 3)) for _ in range(8)
        ],
        "multi-turn chats": [chat(system + question, text(1, 3), text(2, 4), text(2, 5)) for _ in range(4)],
        "a long prompt with many leaves": [chat(system * 3 + text(1, 2), text(1, 2)) for _ in range(10)],
        "every row has a target": [chat(text(1, 1), text(80, 80))],
    }


def write(folder: Path, config: Any, seed: int) -> None:
    """Runs every example alone, and saves its losses and the gradient of the mean over all targets."""
    model = build(config)
    groups = sequences(random.Random(seed), config.vocab_size)
    examples = [example for group in groups.values() for example in group]
    count = sum(target >= 0 for example in examples for target in example["targets"])
    for example in examples:
        logits = model(input_ids=torch.tensor([example["ids"]]), use_cache=False).logits
        losses = cross_entropy(logits, torch.tensor(example["targets"]), "none")
        (losses.sum() / count).backward()
        example["losses"] = [round(loss, 7) for loss in losses.tolist()]
    folder.mkdir(parents=True, exist_ok=True)
    save_file(gradients(model), folder / "tensors.safetensors")
    lines = ",\n".join(json.dumps({"name": name, "examples": group}) for name, group in groups.items())
    (folder / "case.json").write_text(f'{{"versions": {json.dumps(VERSIONS)}, "sequences": [\n{lines}\n]}}\n')


def main() -> None:
    torch.set_num_threads(1)
    write(Path(sys.argv[1]) / "qwen3", QWEN3, seed=1)
    write(Path(sys.argv[1]) / "qwen2-untied", QWEN2_UNTIED, seed=2)
    write(Path(sys.argv[1]) / "qwen3.5", QWEN3_5, seed=3)
    write(Path(sys.argv[1]) / "qwen3.5-moe", QWEN3_5_MOE, seed=4)


if __name__ == "__main__":
    main()
