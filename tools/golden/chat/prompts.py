"""Render each trained reply of some chats with transformers: prompts.py MODEL_DIR CHATS.jsonl TEMPLATE...

Prints JSON: by template, a list with the prompt's tokens and the target's text of each reply.
"""

import json
import sys
from pathlib import Path
from typing import Any

from transformers import PreTrainedTokenizerFast


def replies(tokenizer: Any, template: str, chat: dict[str, Any]) -> list[dict[str, Any]]:
    found = []
    for i, message in enumerate(chat["messages"]):
        if message["role"] != "assistant" or message.get("weight") == 0:
            continue
        reasoning = message.get("reasoning_content", "")
        options = {"tools": chat.get("tools"), "chat_template": template, "enable_thinking": bool(reasoning), "return_dict": False}
        ids = tokenizer.apply_chat_template(chat["messages"][:i], add_generation_prompt=True, **options)
        prompt = tokenizer.decode(ids)
        full = tokenizer.decode(tokenizer.apply_chat_template(chat["messages"][: i + 1], **options)).removesuffix("\n")
        target = full[len(prompt) :]
        if not full.startswith(prompt):  # only the prompt has a think block
            target = reasoning + "\n</think>\n\n" + full.removeprefix(prompt.removesuffix("<think>\n")).lstrip("\n")
        found.append({"prompt": ids, "target": target})
    return found


def main(directory: str, rows: str, *templates: str) -> None:
    tokenizer = PreTrainedTokenizerFast.from_pretrained(directory)
    chats = [json.loads(line) for line in Path(rows).read_bytes().splitlines()]
    sources = [Path(path).read_text(encoding="utf-8") for path in templates]
    json.dump([[reply for chat in chats for reply in replies(tokenizer, source, chat)] for source in sources], sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
