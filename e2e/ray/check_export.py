"""Checks with transformers that an export fits its training text better than the base model.

Usage: check_export.py BASE_DIR EXPORT_DIR TEXT.jsonl
"""

import json
import sys
from pathlib import Path

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer


def mean_loss(directory: str, texts: list[str]) -> float:
    model, info = AutoModelForCausalLM.from_pretrained(directory, dtype=torch.float32, output_loading_info=True)
    if any(info.values()):
        sys.exit(f"{directory} did not load cleanly: {info}")
    tokenizer = AutoTokenizer.from_pretrained(directory)
    rows = [tokenizer(text, return_tensors="pt").input_ids[:, :48] for text in texts]
    with torch.no_grad():
        return sum(float(model(input_ids=row, labels=row).loss) for row in rows) / len(rows)


def main() -> None:
    base, export, path = sys.argv[1:]
    texts = [json.loads(line)["text"] for line in Path(path).read_text().splitlines()[:8]]
    before, after = mean_loss(base, texts), mean_loss(export, texts)
    print(f"loss in transformers: {before:.3f} before, {after:.3f} after")
    sys.exit(0 if after < before else 1)


if __name__ == "__main__":
    main()
