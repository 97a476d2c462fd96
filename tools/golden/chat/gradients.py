"""Compute the assistant-only loss with transformers: gradients.py MODEL CHATS.jsonl

The labels come from the template's generation blocks, and the chats are padded,
not packed. Prints the loss and the gradient of each parameter as JSON.
"""

import json
import sys
from pathlib import Path

from transformers import AutoModelForCausalLM, PreTrainedTokenizerFast


def main() -> None:
    model = AutoModelForCausalLM.from_pretrained(sys.argv[1])
    tokenizer = PreTrainedTokenizerFast.from_pretrained(sys.argv[1])
    tokenizer.pad_token = tokenizer.eos_token
    chats = [json.loads(line)["messages"] for line in Path(sys.argv[2]).read_bytes().splitlines()]
    batch = tokenizer.apply_chat_template(
        chats, padding=True, return_tensors="pt", return_dict=True, return_assistant_tokens_mask=True
    )
    labels = batch["input_ids"].masked_fill(batch["assistant_masks"] == 0, -100)
    loss = model(input_ids=batch["input_ids"], attention_mask=batch["attention_mask"], labels=labels).loss
    loss.backward()
    gradients = {name: p.grad.flatten().tolist() for name, p in model.named_parameters()}
    json.dump({"loss": loss.item(), "gradients": gradients}, sys.stdout)


if __name__ == "__main__":
    main()
