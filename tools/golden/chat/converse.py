"""Print a model's greedy reply to each message of one chat, without setting enable_thinking.

Usage: converse.py MODEL_DIR MESSAGE...
"""

import sys
from typing import Any

from transformers import AutoModelForCausalLM, AutoTokenizer


def main(directory: str, *messages: str) -> None:
    tokenizer: Any = AutoTokenizer.from_pretrained(directory)
    model: Any = AutoModelForCausalLM.from_pretrained(directory)
    chat = []
    for message in messages:
        chat.append({"role": "user", "content": message})
        prompt = tokenizer.apply_chat_template(chat, add_generation_prompt=True, return_dict=True, return_tensors="pt")["input_ids"]
        output = model.generate(input_ids=prompt, do_sample=False, max_new_tokens=32)
        chat.append({"role": "assistant", "content": tokenizer.decode(output[0, prompt.shape[1] :], skip_special_tokens=True)})
        print(chat[-1]["content"])


if __name__ == "__main__":
    main(*sys.argv[1:])
