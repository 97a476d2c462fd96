"""Render each trained reply of some chats with transformers: prompts.py MODEL_DIR CHATS.jsonl TEMPLATE...

Prints JSON: by template, a list with the prompt's tokens and the target's text of each reply.
"""

import json
import sys
from datetime import datetime
from itertools import accumulate
from pathlib import Path
from typing import Any
from unittest import mock

from transformers import PreTrainedTokenizerFast


def as_content(message: dict[str, Any], thinking: bool) -> dict[str, Any]:
    """Write a message's reasoning and calls into its text, as the users of SmolLM3's template must."""
    text = message["content"]
    if thinking and "reasoning_content" in message:
        text = f"<think>\n{message['reasoning_content']}\n</think>\n" + text.lstrip("\n")
    for call in message.get("tool_calls", []):
        if text and not text.endswith("\n"):
            text += "\n"
        text += f"<tool_call>\n{json.dumps(call['function'])}\n</tool_call>"
    return {"role": message["role"], "content": text}


def episode_thinks(messages: list[dict[str, Any]], i: int) -> bool:
    """Whether any reply to the question before message i has reasoning."""
    questions = list(accumulate(int(m["role"] == "user") for m in messages))
    return any("reasoning_content" in m for k, m in enumerate(messages) if questions[k] == questions[i])


def replies(tokenizer: Any, template: str, chat: dict[str, Any]) -> list[dict[str, Any]]:
    found = []
    for i, message in enumerate(chat["messages"]):
        if message["role"] != "assistant" or message.get("weight") == 0:
            continue
        reasoning = message.get("reasoning_content", "")
        thinking = episode_thinks(chat["messages"], i)
        options = {"tools": chat.get("tools"), "chat_template": template, "enable_thinking": thinking, "return_dict": False}
        messages = chat["messages"]
        if "tool_calls" not in template:
            messages = [as_content(m, thinking) for m in messages]
        ids = tokenizer.apply_chat_template(messages[:i], add_generation_prompt=True, **options)
        prompt = tokenizer.decode(ids)
        full = tokenizer.decode(tokenizer.apply_chat_template(messages[: i + 1], **options)).removesuffix("\n")
        target = full[len(prompt) :]
        if not full.startswith(prompt):  # only the prompt has a think block
            target = reasoning + "\n</think>\n\n" + full.removeprefix(prompt.removesuffix("<think>\n")).lstrip("\n")
        found.append({"prompt": ids, "target": target})
    return found


def main(directory: str, rows: str, *templates: str) -> None:
    tokenizer = PreTrainedTokenizerFast.from_pretrained(directory)
    chats = [json.loads(line) for line in Path(rows).read_bytes().splitlines()]
    sources = [Path(path).read_text(encoding="utf-8") for path in templates]
    with mock.patch("transformers.utils.chat_template_utils.datetime") as clock:
        clock.now.return_value = datetime(2024, 7, 26)  # gofsdp's fixed date
        json.dump([[reply for chat in chats for reply in replies(tokenizer, source, chat)] for source in sources], sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
