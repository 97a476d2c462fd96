"""TRL as the reference for the text of episodes. internal/rl/toolchat/trl_test.go runs it.

For each case in the JSON file that it is given, it prints the prompt's tokens, each turn's suffix, and the messages.
"""

import json
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import transformers
from trl import GRPOTrainer
from trl.chat_template_utils import (
    add_response_schema,
    get_training_chat_template,
    is_chat_template_prefix_preserving,
    parse_response,
)


def replay(case: dict[str, Any]) -> dict[str, Any]:
    tokenizer = add_response_schema(transformers.AutoTokenizer.from_pretrained(case["Model"]))
    template = None if is_chat_template_prefix_preserving(tokenizer) else get_training_chat_template(tokenizer)
    variables, stop = case["Variables"], tokenizer.eos_token_id
    trainer = SimpleNamespace(
        processing_class=tokenizer, _tokenizer=tokenizer, chat_template=template, chat_template_kwargs=variables, _is_vlm=False,
        eos_token_ids=[stop],
    )  # fmt: skip
    prompt = tokenizer.apply_chat_template(
        case["Messages"],
        tools=case["Tools"],
        chat_template=template,
        add_generation_prompt=True,
        return_dict=False,
        **variables,
    )
    ids, suffixes, messages = list(prompt), [], []
    for turn in case["Turns"]:
        message = parse_response(tokenizer, [*turn, stop], prefix=ids, tools=case["Tools"])
        calls = enumerate(message.get("tool_calls", []))
        results = [
            {"role": "tool", "name": call["function"]["name"], "content": case["Results"][i]} for i, call in calls
        ]
        messages += [message, *results]
        if results:
            suffixes.append(GRPOTrainer._get_tool_suffix_ids(trainer, results))
            ids += [*turn, stop, *suffixes[-1]]
    return {"Prompt": prompt, "Suffixes": suffixes, "Messages": messages}


if __name__ == "__main__":
    json.dump([replay(case) for case in json.loads(Path(sys.argv[1]).read_text())], sys.stdout)
