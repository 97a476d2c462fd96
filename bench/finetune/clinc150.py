"""Writes intents.jsonl and intents-test.jsonl, the chats of forgetting.py, into the working directory.

SOURCE is data_full.json of CLINC150 (Larson et al., 2019; CC BY 3.0). clinc150-rows.json has the indices of the sample.
"""

import argparse
import json
from pathlib import Path

from banking77 import Record, write

FILES = {"train": "intents.jsonl", "test": "intents-test.jsonl"}


def chat(request: str, intent: str) -> Record:
    turns = {"system": "Name the intent.", "user": request, "assistant": intent}
    return {"messages": [{"role": role, "content": content} for role, content in turns.items()]}


def chats(source: Path, split: str) -> list[Record]:
    """Returns the sample of the split train or test."""
    rows = json.loads(source.read_bytes())[split]
    sample = json.loads((Path(__file__).parent / "clinc150-rows.json").read_bytes())
    return [chat(*rows[index]) for index in sample[split]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path)
    source = parser.parse_args().source
    for split, name in FILES.items():
        write(Path(name), chats(source, split))


if __name__ == "__main__":
    main()
