"""Encodes the hard strings and the repository's own text with a real tokenizer.json.

    real.py TOKENIZER_JSON OUTPUT

The output holds texts and ids, for the Go test TestIdsWithARealVocabulary.
"""

import json
import pathlib
import random
import subprocess
import sys

import tokenizers
from strings import strings

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]


def main():
    tokenizer, output = sys.argv[1:]
    t = tokenizers.Tokenizer.from_file(tokenizer)
    texts = strings()
    # Tracked files only: .venv and .cache hold other projects' files, in any encoding.
    patterns = ["*." + end for end in ("go", "c", "h", "py", "md", "txt")]
    tracked = subprocess.check_output(["git", "ls-files", "-z", *patterns], cwd=REPOSITORY, text=True)
    files = [REPOSITORY / name for name in tracked.split("\0") if name]
    whole = [p.read_text(errors="strict") for p in files]
    random.Random(1).shuffle(whole)
    size = 0
    for text in whole:
        texts.append(text)
        size += len(text.encode())
        if size > 2_000_000:
            break
    json.dump(
        {"made_with": {"tokenizers": tokenizers.__version__}, "texts": texts, "ids": [t.encode(x).ids for x in texts]},
        open(output, "w"),
    )
    print(f"tokenizers {tokenizers.__version__}: {len(texts)} texts, {size} bytes of files, vocabulary of {t.get_vocab_size()}")


main()
