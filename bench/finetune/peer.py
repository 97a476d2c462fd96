"""The job of examples/banking77.yaml in PyTorch: one process on all cores, fp32, SDPA, fused AdamW."""

import time
from typing import Any

import torch
import transformers

Row = dict[str, str]
Example = tuple[list[int], list[int]]  # token ids and labels

IGNORE = -100
EVAL_BATCH = 32
ANSWER_SLACK = 4  # tokens generated beyond the longest answer, as in gofsdp


def prompt(row: Row) -> str:
    return row["text"] + "\nIntent:"


def completion(row: Row) -> str:
    return " " + row["category"].replace("_", " ")


def padded_batch(examples: list[Example]) -> dict[str, torch.Tensor]:
    """Pads on the right, which needs no attention mask in a causal model."""
    width = max(len(ids) for ids, _ in examples)
    return {
        "input_ids": torch.tensor([ids + [0] * (width - len(ids)) for ids, _ in examples]),
        "labels": torch.tensor([labels + [IGNORE] * (width - len(labels)) for _, labels in examples]),
    }


def packed_batch(examples: list[Example]) -> dict[str, torch.Tensor]:
    """Concatenates the examples; transformers finds their boundaries in the position ids."""
    return {
        "input_ids": torch.tensor([[token for ids, _ in examples for token in ids]]),
        "labels": torch.tensor([[label for _, labels in examples for label in labels]]),
        "position_ids": torch.tensor([[i for ids, _ in examples for i in range(len(ids))]]),
    }


class Peer:
    def __init__(self, model_dir: str) -> None:
        self.tokenizer: Any = transformers.AutoTokenizer.from_pretrained(model_dir, padding_side="left")
        self.model: Any = transformers.AutoModelForCausalLM.from_pretrained(model_dir, dtype=torch.float32)

    def encode(self, row: Row) -> Example:
        question = self.tokenizer.encode(prompt(row))
        answer = [*self.tokenizer.encode(completion(row), add_special_tokens=False), self.tokenizer.eos_token_id]
        return question + answer, [IGNORE] * len(question) + answer

    def train(self, rows: list[Row], steps: int, settings: dict[str, Any], packed: bool) -> float:
        """Makes one pass over the rows with gofsdp's `train` settings, and returns the seconds it took."""
        examples = [self.encode(row) for row in rows]
        collate = packed_batch if packed else padded_batch
        batches = [collate(examples[step::steps]) for step in range(steps)]
        adam, warmup = settings["optimizer"], settings["warmup"]
        optimizer = torch.optim.AdamW(
            self.model.parameters(),
            betas=(adam["beta1"], adam["beta2"]),
            eps=adam["eps"],
            weight_decay=adam["weight_decay"],
            fused=True,
        )
        self.model.train()
        start = time.perf_counter()
        for step, batch in enumerate(batches):
            scale = (step + 1) / warmup if step < warmup else (steps - step) / (steps - warmup)
            optimizer.param_groups[0]["lr"] = settings["lr"] * scale
            loss = self.model(**batch, use_cache=False).loss
            loss.backward()
            torch.nn.utils.clip_grad_norm_(self.model.parameters(), settings["clip"])
            optimizer.step()
            optimizer.zero_grad()
            if step % 10 == 0:
                print(f"PyTorch step {step + 1}/{steps} loss {loss.item():.4f}", flush=True)
        return time.perf_counter() - start

    def accuracy(self, rows: list[Row]) -> float:
        """Returns the share of rows whose first generated line equals the answer."""
        self.model.eval()
        rows = sorted(rows, key=lambda row: len(self.tokenizer.encode(prompt(row))))
        max_tokens = max(len(self.tokenizer.encode(completion(row))) for row in rows) + ANSWER_SLACK
        correct = 0
        for start in range(0, len(rows), EVAL_BATCH):
            batch = rows[start : start + EVAL_BATCH]
            inputs = self.tokenizer([prompt(row) for row in batch], padding=True, return_tensors="pt")
            output = self.model.generate(**inputs, do_sample=False, max_new_tokens=max_tokens)
            texts = self.tokenizer.batch_decode(output[:, inputs.input_ids.shape[1] :], skip_special_tokens=True)
            for row, text in zip(batch, texts, strict=True):
                correct += text.lstrip().split("\n")[0].strip() == completion(row).strip()
        return correct / len(rows)
