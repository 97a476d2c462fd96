"""Writes BANKING77's rows as a table, plain pairs, chats, chats with a long system prompt, text, and preferences.

Data: BANKING77 by PolyAI (Casanueva et al., 2020), CC BY 4.0.
"""

import argparse
import csv
import json
import random
from collections.abc import Iterable
from pathlib import Path
from typing import Any

Row = dict[str, str]
Record = dict[str, Any]

FORMS = ("pairs", "chats", "long-chats", "text", "preferences")
SHORT_PROMPT = "You classify the messages of a bank's customers. Reply with the intent only."


def read(path: Path) -> list[Row]:
    """Returns the rows in a fixed random order; the files are sorted by intent."""
    with path.open(newline="", encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    return random.Random(0).sample(rows, len(rows))


def intent(row: Row) -> str:
    return row["category"].replace("_", " ")


def long_prompt(rows: Iterable[Row]) -> str:
    """Returns a system prompt that lists the intents: about 400 SmolLM2 tokens for all 77."""
    intents = ", ".join(sorted({intent(row) for row in rows}))
    return (
        f"{SHORT_PROMPT} The intents are: {intents}. Choose exactly one of them, and spell it as it is listed. "
        "If several intents fit the message, choose the most specific one. Do not explain your choice."
    )


def preference(row: Row, intents: list[str]) -> Record:
    """Returns a preference pair: the correct intent is chosen, and a wrong one, seeded by the text, is rejected."""
    wrong = random.Random(row["text"]).choice([name for name in intents if name != intent(row)])
    return {
        "prompt": [{"role": "system", "content": SHORT_PROMPT}, {"role": "user", "content": row["text"]}],
        "chosen": [{"role": "assistant", "content": intent(row)}],
        "rejected": [{"role": "assistant", "content": wrong}],
    }


def convert(rows: list[Row], form: str, train: list[Row]) -> list[Record]:
    """Returns the rows in one of FORMS. The long prompt and the rejected answers use the training set's intents."""
    if form == "pairs":
        return [{"prompt": row["text"] + "\nIntent:", "completion": " " + intent(row)} for row in rows]
    if form == "text":
        return [{"text": f"{row['text']}\nIntent: {intent(row)}"} for row in rows]
    if form == "preferences":
        intents = sorted({intent(row) for row in train})
        return [preference(row, intents) for row in rows]
    system = {"chats": SHORT_PROMPT, "long-chats": long_prompt(train)}[form]
    return [
        {
            "messages": [
                {"role": "system", "content": system},
                {"role": "user", "content": row["text"]},
                {"role": "assistant", "content": intent(row)},
            ]
        }
        for row in rows
    ]


def write(path: Path, records: list[Record]) -> Path:
    path.write_text("".join(json.dumps(record) + "\n" for record in records), encoding="utf-8")
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path, help="directory with train.csv and test.csv")
    parser.add_argument("out", type=Path, help="directory for FORM-train.jsonl and FORM-test.jsonl")
    args = parser.parse_args()
    args.out.mkdir(parents=True, exist_ok=True)
    splits = {split: read(args.data / f"{split}.csv") for split in ("train", "test")}
    for split, rows in splits.items():
        write(args.out / f"table-{split}.jsonl", [{"text": row["text"], "intent": intent(row)} for row in rows])
        for form in FORMS:
            write(args.out / f"{form}-{split}.jsonl", convert(rows, form, splits["train"]))


if __name__ == "__main__":
    main()
