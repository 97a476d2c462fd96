"""Encode the documents on standard input, a JSON list, with Hugging Face's tokenizers 1.x on one thread.

The argument is a tokenizer.json. Prints the CPU seconds of the faster of encode and encode_batch, and the number of tokens.
BenchmarkEncodeAgainstHuggingFace in internal/data/tokenizer runs this script.
"""

import json
import os
import sys
import time

from tokenizers import Tokenizer

BATCH = 64


def measure(documents: list[str], batched: bool) -> tuple[float, int]:
    tokenizer = Tokenizer.from_file(sys.argv[1]).compile()  # with an empty word cache
    tokens = 0
    start = time.process_time()
    for first in range(0, len(documents), BATCH):
        batch = documents[first : first + BATCH]
        if batched:
            encodings = tokenizer.encode_batch(batch, add_special_tokens=False)
        else:
            encodings = [tokenizer.encode(text, add_special_tokens=False) for text in batch]
        tokens += sum(map(len, encodings))
    return time.process_time() - start, tokens


def main() -> None:
    os.environ["TOKENIZERS_PARALLELISM"] = "false"
    os.environ["RAYON_NUM_THREADS"] = "1"
    documents = json.load(sys.stdin)
    print(*min(measure(documents, batched=False), measure(documents, batched=True)))


if __name__ == "__main__":
    main()
