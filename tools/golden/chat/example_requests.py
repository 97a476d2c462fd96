"""Runs the example requests of serving.md, and prints the prompts that transformers renders for them.

The argument is a tokenizer's directory. Standard input is a JSON list of objects with a Template file and Code.
"""

import contextlib
import datetime
import io
import json
import pathlib
import sys
from typing import Any
from unittest import mock

from transformers import PreTrainedTokenizerFast


def request_of(code: str) -> Any:
    """Returns the arguments that the code passes to OpenAI's client."""
    openai = mock.MagicMock()
    sys.modules["openai"] = openai
    with contextlib.redirect_stdout(io.StringIO()):
        exec(code, {})
    return openai.OpenAI().chat.completions.create.call_args.kwargs


def main() -> None:
    tokenizer = PreTrainedTokenizerFast.from_pretrained(sys.argv[1])
    clock = mock.patch("transformers.utils.chat_template_utils.datetime").start()
    clock.now.return_value = datetime.datetime(2024, 7, 26)  # the fixed date of training
    prompts = []
    for example in json.load(sys.stdin):
        request = request_of(example["Code"])
        prompts.append(
            tokenizer.apply_chat_template(
                request["messages"],
                tools=request.get("tools"),
                chat_template=pathlib.Path(example["Template"]).read_text(encoding="utf-8"),
                add_generation_prompt=True,
                tokenize=False,
                **request.get("extra_body", {}).get("chat_template_kwargs", {}),
            )
        )
    json.dump(prompts, sys.stdout)


if __name__ == "__main__":
    main()
