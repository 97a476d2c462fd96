"""Print, as JSON, the greedy replies of a model to one user message, from generate and from the pipeline.

Usage: reply.py MODEL_DIR MESSAGE
"""

import json
import sys
from typing import Any

from transformers import AutoModelForCausalLM, AutoTokenizer, pipeline


def main(directory: str, message: str) -> None:
    chat = [{"role": "user", "content": message}]
    tokenizer: Any = AutoTokenizer.from_pretrained(directory)
    model: Any = AutoModelForCausalLM.from_pretrained(directory)
    inputs = tokenizer.apply_chat_template(chat, add_generation_prompt=True, return_dict=True, return_tensors="pt")
    prompt = inputs["input_ids"][0]
    output = model.generate(input_ids=inputs["input_ids"], attention_mask=inputs["attention_mask"], do_sample=False, max_new_tokens=24)
    generator: Any = pipeline("text-generation", model=directory, device="cpu")
    piped = generator(chat, do_sample=False, max_new_tokens=24)
    replies = {
        "prompt": tokenizer.decode(prompt),
        "generate": tokenizer.decode(output[0, len(prompt) :]),
        "pipeline": piped[0]["generated_text"][-1]["content"],
    }
    print(json.dumps(replies))


if __name__ == "__main__":
    main(*sys.argv[1:])
