"""Scores a model directory in transformers, on one thread in fp32, with the tokenizer and chat template that it holds."""

from typing import Any

import torch
import transformers
from banking77 import Record


class Scorer:
    def __init__(self, model: str) -> None:
        torch.set_num_threads(1)
        transformers.logging.disable_progress_bar()
        self.tokenizer: Any = transformers.AutoTokenizer.from_pretrained(model)
        self.model: Any = transformers.AutoModelForCausalLM.from_pretrained(model, dtype=torch.float32)

    def log_probabilities(self, messages: list[Record]) -> torch.Tensor:
        """Returns the log-probability of each token of the last message, through the token that ends the turn."""
        prompt = self.tokenizer.apply_chat_template(messages[:-1], add_generation_prompt=True, tokenize=False)
        text = self.tokenizer.apply_chat_template(messages, tokenize=False).removesuffix("\n")
        ids = torch.tensor(self.tokenizer.encode(text, add_special_tokens=False))
        targets = ids[len(self.tokenizer.encode(prompt, add_special_tokens=False)) :]
        with torch.inference_mode():
            logits = self.model(input_ids=ids[None, :-1], logits_to_keep=len(targets), use_cache=False).logits[0]
            return -torch.nn.functional.cross_entropy(logits, targets, reduction="none")


def reply_loss(model: str, chats: list[Record]) -> float:
    """Returns the mean loss per token of the chats' replies."""
    scorer = Scorer(model)
    return -float(torch.cat([scorer.log_probabilities(chat["messages"]) for chat in chats]).mean())


def pair_margin(model: str, pairs: list[Record]) -> float:
    """Returns the mean of log p(chosen) - log p(rejected)."""
    scorer = Scorer(model)
    sides = {
        side: sum(scorer.log_probabilities(pair["prompt"] + pair[side]).sum().item() for pair in pairs)
        for side in ("chosen", "rejected")
    }
    return (sides["chosen"] - sides["rejected"]) / len(pairs)
