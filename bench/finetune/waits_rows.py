"""The rows of waits.py that prepare text."""

import argparse
import importlib.resources
import json
import random
from pathlib import Path

import banking77
import datasets
import transformers
from banking77 import Record
from cputime import SMOLLM2, compare, own_seconds, with_empty_cache, write_config
from preparation import write_model


def trace(rng: random.Random, calls: int) -> Record:
    def text(words: int) -> str:
        return " ".join(
            rng.choices("the file has a test that fails when input is empty so read its source".split(), k=words)
        )

    messages: list[Record] = [{"role": "system", "content": text(60)}, {"role": "user", "content": text(40)}]
    for _ in range(calls):
        function = {"name": "run", "arguments": {"command": text(8)}}
        messages.append(
            {"role": "assistant", "content": text(15), "tool_calls": [{"type": "function", "function": function}]}
        )
        messages.append({"role": "tool", "content": text(80)})
    parameters = {"type": "object", "properties": {"command": {"type": "string"}}}
    tools = [
        {"type": "function", "function": {"name": "run", "description": "Runs a command.", "parameters": parameters}}
    ]
    return {"messages": [*messages, {"role": "assistant", "content": text(30)}], "tools": tools}


def traces(args: argparse.Namespace, work: Path) -> Record:
    model, config, rng = work / "narrow", work / "traces.yaml", random.Random(0)
    write_model(model, SMOLLM2)
    (model / "config.json").write_text(
        json.dumps(json.loads((model / "config.json").read_text()) | {"max_position_embeddings": 65536})
    )
    (model / "chat_template.jinja").write_text(
        (importlib.resources.files("trl") / "chat_templates/qwen3.jinja").read_text()
    )
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)

    def prepare(rows: list[Record]) -> float:
        data = banking77.write(work / "traces.jsonl", rows)
        write_config(config, model, data, {"data": {"sequence_length": 65536}})
        return float(with_empty_cache(work, args.gofsdp, "data", "inspect", config))

    def measure(calls: int) -> Record:
        rows = [trace(rng, calls) for _ in range(16000 // calls + 1)]
        return compare(
            args,
            lambda: prepare(rows) - prepare(rows[:1]),  # one row gives the time of the start
            lambda: own_seconds(
                lambda: [tokenizer.apply_chat_template(row["messages"], tools=row["tools"]) for row in rows[1:]]
            ),
        )

    return {f"calls_{calls}": measure(calls) for calls in (10, 50, 200)}


def token_rows(args: argparse.Namespace, work: Path) -> Record:
    model, rng = work / "narrow", random.Random(0)
    write_model(model, SMOLLM2)
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)
    texts = [row["text"] for row in banking77.read(args.data / "train.csv")]

    def row() -> Record:
        prompt, answer = (tokenizer.encode(" ".join(rng.choices(texts, k=k))) for k in (20, 5))
        answer.append(tokenizer.eos_token_id)
        return {"input_ids": prompt + answer, "labels": [-100] * len(prompt) + answer}

    def measure(count: int) -> Record:
        path = banking77.write(work / "tokens.jsonl", [row() for _ in range(count)])
        config = write_config(work / "tokens.yaml", model, path, {})
        return compare(
            args,
            lambda: with_empty_cache(work, args.gofsdp, "data", "inspect", config),
            lambda: own_seconds(
                lambda: list(datasets.Dataset.from_json(str(path), cache_dir=str(work / f"datasets-{rng.random()}")))
            ),
        )

    return {f"rows_{count}": measure(count) for count in (1000, 20000)}
