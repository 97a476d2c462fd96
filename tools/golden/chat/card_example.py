"""Runs the usage example in the card of an export: card_example.py DIRECTORY INPUT [IMAGE]."""

import sys
from pathlib import Path


def main() -> None:
    directory, text, *images = sys.argv[1:]
    card = (Path(directory) / "README.md").read_text()
    example = card.split("```python\n")[1].split("\n```")[0]
    if images:
        example = example.replace('"IMAGE"', repr(images[0]))
    exec(example.replace('"MODEL"', repr(directory)).replace('"INPUT"', repr(text)), {})


if __name__ == "__main__":
    main()
