"""Writes intents.jsonl and intents-test.jsonl, the chats of forgetting.py, into the working directory.

SOURCE is data_full.json of CLINC150 (Larson et al., 2019; CC BY 3.0). clinc150-rows.json has the indices of the sample.
"""

import argparse
import json
from pathlib import Path

FILES = {"train": "intents.jsonl", "test": "intents-test.jsonl"}


def chat_line(request: str, intent: str) -> str:
    turns = {"system": "Name the intent.", "user": request, "assistant": intent}
    return json.dumps({"messages": [{"role": role, "content": content} for role, content in turns.items()]}) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path)
    splits = json.loads(parser.parse_args().source.read_bytes())
    sample = json.loads((Path(__file__).parent / "clinc150-rows.json").read_bytes())
    for split, name in FILES.items():
        Path(name).write_text("".join(chat_line(*splits[split][index]) for index in sample[split]))


if __name__ == "__main__":
    main()
