"""Print, as JSON, the log-probability of a model's greedy reply to each rendered prompt, with its stop token.

Usage: logprobs.py MODEL_DIR MAX_NEW_TOKENS PROMPT...
"""

import json
import sys
from typing import Any

import torch
from transformers import AutoModelForCausalLM, PreTrainedTokenizerFast


def main(directory: str, max_new_tokens: str, *prompts: str) -> None:
    tokenizer: Any = PreTrainedTokenizerFast.from_pretrained(directory)
    model: Any = AutoModelForCausalLM.from_pretrained(directory, dtype=torch.float32)
    sums = []
    for prompt in prompts:
        ids = tokenizer(prompt, add_special_tokens=False, return_tensors="pt")["input_ids"]
        output = model.generate(ids, do_sample=False, max_new_tokens=int(max_new_tokens), output_logits=True, return_dict_in_generate=True)
        sums.append(model.compute_transition_scores(output.sequences, output.logits, normalize_logits=True).sum().item())
    print(json.dumps(sums))


if __name__ == "__main__":
    main(*sys.argv[1:])
