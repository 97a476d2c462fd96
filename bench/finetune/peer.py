"""Fine-tuning and batched generation in PyTorch, set up for speed on a CPU in fp32.

Training packs rows, runs the head only on trained tokens, and uses SDPA, fused AdamW and, where it is faster,
torch.compile. compare.py sets up the allocator and MKL before the process starts.
"""

import itertools
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import torch
import transformers
from banking77 import Record

MICRO_BATCH_TOKENS = 2048
ANSWER_SLACK = 4  # tokens generated beyond the longest answer, as in gofsdp
# Attention over a row of this length costs about as much as SmolLM2's GEMMs. SDPA skips no masked block.
ATTENTION_PARITY = 2000


@dataclass(frozen=True)
class Example:
    prompt: list[int]
    answer: list[int]  # includes the end-of-sequence token

    def __len__(self) -> int:
        """Returns the number of positions; the last token is only a target."""
        return len(self.prompt) + len(self.answer) - 1


@dataclass(frozen=True)
class MicroBatch:
    ids: torch.Tensor
    positions: torch.Tensor  # transformers derives the document mask from these
    trained: torch.Tensor  # positions that have a loss, as indices into the flattened rows
    targets: torch.Tensor
    tokens: int  # token count without padding


def encode(tokenizer: Any, record: Record) -> Example:
    if "messages" in record:
        text = tokenizer.apply_chat_template(record["messages"][:-1], add_generation_prompt=True, tokenize=False)
        prompt, answer = tokenizer.encode(text, add_special_tokens=False), record["messages"][-1]["content"]
    else:
        prompt, answer = tokenizer.encode(record["prompt"]), record["completion"]
    return Example(prompt, [*tokenizer.encode(answer, add_special_tokens=False), tokenizer.eos_token_id])


def balance(examples: Sequence[Example], count: int) -> list[list[Example]]:
    """Divides examples among count rows of nearly equal length."""
    rows: list[list[Example]] = [[] for _ in range(count)]
    for example in sorted(examples, key=len, reverse=True):
        min(rows, key=length).append(example)
    while shorten_longest(rows):
        pass
    return rows


def shorten_longest(rows: list[list[Example]]) -> bool:
    """Swaps an example of the longest row for a shorter one, if the other row stays below that length."""
    longest = max(rows, key=length)
    for row in rows:
        room = length(longest) - length(row)
        for (i, x), (j, y) in itertools.product(enumerate(longest), enumerate(row)):
            if 0 < len(x) - len(y) < room:
                longest[i], row[j] = y, x
                return True
    return False


def length(examples: Sequence[Example]) -> int:
    return sum(map(len, examples))


def pack(examples: Sequence[Example]) -> MicroBatch:
    """Packs examples into the number of rows that costs least in padding and masked attention."""

    def cost(rows: list[list[Example]]) -> float:
        width = max(map(length, rows))
        return len(rows) * width * (1 + width / ATTENTION_PARITY)

    return lay_out(min((balance(examples, count) for count in range(1, len(examples) + 1)), key=cost))


def lay_out(rows: list[list[Example]]) -> MicroBatch:
    """Concatenates each row's examples, and pads the rows to one length."""
    width = max(map(length, rows))
    ids: list[int] = []
    positions: list[int] = []
    trained: list[int] = []
    targets: list[int] = []
    for row in rows:
        for example in row:
            trained += range(len(ids) + len(example.prompt) - 1, len(ids) + len(example))
            targets += example.answer
            ids += example.prompt + example.answer[:-1]
            positions += range(len(example))
        padding = width - length(row)  # padding extends the last example; causal attention hides it
        ids += [0] * padding
        positions += range(len(row[-1]), len(row[-1]) + padding)
    return MicroBatch(
        torch.tensor(ids).view(-1, width),
        torch.tensor(positions).view(-1, width),
        torch.tensor(trained),
        torch.tensor(targets),
        sum(map(length, rows)),
    )


def micro_batches(examples: Sequence[Example]) -> list[MicroBatch]:
    """Splits a step into micro-batches with equal example counts, grouping examples of similar length."""
    examples = sorted(examples, key=len)
    n, count = len(examples), min(math.ceil(length(examples) / MICRO_BATCH_TOKENS), len(examples))
    return [pack(examples[i * n // count : (i + 1) * n // count]) for i in range(count)]


def compiled_graphs() -> int:
    return int(torch._dynamo.utils.counters["stats"]["unique_graphs"])


def peak_memory() -> int:
    """Returns this process's peak RSS in bytes. ru_maxrss would include the parent's memory at the fork."""
    return 1024 * int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0])


class Peer:
    loader = "AutoModelForCausalLM"

    def __init__(
        self,
        model_dir: str,
        threads: int,
        lora: tuple[int, int] | None = None,
        tokenizer_dir: str = "",
        targets: Record | None = None,
    ) -> None:
        """lora is the adapters' rank and alpha, or None for full fine-tuning. targets replaces all-linear."""
        torch.set_num_threads(threads)
        torch.manual_seed(0)
        self.tokenizer: Any = transformers.AutoTokenizer.from_pretrained(tokenizer_dir or model_dir, padding_side="left")
        self.model: Any = getattr(transformers, self.loader).from_pretrained(model_dir, dtype=torch.float32)
        if lora:
            import peft

            config = peft.LoraConfig(r=lora[0], lora_alpha=lora[1], **(targets or {"target_modules": "all-linear"}))
            peft.get_peft_model(self.model, config)  # changes the model in place
        self.parameters = [p for p in self.model.parameters() if p.requires_grad]
        self.optimizer = torch.optim.AdamW(self.parameters, fused=True)
        self.compiled = False

    def train_only(self, modules: list[str]) -> None:
        """Freezes all but these modules of the decoder, such as layers.29."""
        self.model.requires_grad_(False)
        self.parameters = [p for name in modules for p in self.model.model.get_submodule(name).requires_grad_().parameters()]
        self.optimizer = torch.optim.AdamW(self.parameters, fused=True)

    def configure(self, settings: Record) -> None:
        """Creates the optimizer from gofsdp's `train` settings."""
        adam, self.settings = settings["optimizer"], settings
        self.optimizer.param_groups[0].update(
            lr=settings["lr"], betas=(adam["beta1"], adam["beta2"]), eps=adam["eps"], weight_decay=adam["weight_decay"]
        )

    def encode(self, record: Record) -> Example:
        return encode(self.tokenizer, record)

    def blocks(self) -> list[torch.nn.Module]:
        return list(self.model.model.layers)

    def inputs(self, batch: MicroBatch) -> dict[str, torch.Tensor]:
        return {"input_ids": batch.ids, "position_ids": batch.positions}

    def loss(self, batch: MicroBatch) -> torch.Tensor:
        """Returns the loss, summed over the target tokens."""
        hidden = self.model.model(**self.inputs(batch), use_cache=False).last_hidden_state
        logits = self.model.lm_head(hidden.flatten(0, 1)[batch.trained])
        return torch.nn.functional.cross_entropy(logits, batch.targets, reduction="sum")

    def check_packing(self, examples: Sequence[Example]) -> None:
        """Fails unless packed rows give transformers' own loss on the separate examples."""
        with torch.no_grad():
            packed, separate = self.loss(pack(examples)).item(), 0.0
            for x in examples:
                ids, labels = torch.tensor([x.prompt + x.answer]), torch.tensor([[-100] * len(x.prompt) + x.answer])
                separate += self.model(input_ids=ids, labels=labels).loss.item() * len(x.answer)
        if not math.isclose(packed, separate, rel_tol=1e-4):
            raise RuntimeError(f"packed rows have a loss of {packed}, and the separate examples of {separate}")

    def step(self, batches: Sequence[MicroBatch], limit: int = 0) -> float:
        """Runs one optimizer step and returns its seconds.

        With a limit, it runs only that many evenly spaced micro-batches, and scales their time by tokens.
        """
        count = min(limit or len(batches), len(batches))
        timed = [batches[(2 * i + 1) * len(batches) // (2 * count)] for i in range(count)]
        targets = sum(len(batch.targets) for batch in timed)
        stance: Literal["default", "force_eager"] = "default" if self.compiled else "force_eager"
        self.model.train()
        start = time.perf_counter()
        with torch.compiler.set_stance(stance):
            for batch in timed:
                (self.loss(batch) / targets).backward()
        middle = time.perf_counter()
        torch.nn.utils.clip_grad_norm_(self.parameters, self.settings["clip"] or math.inf)
        self.optimizer.step()
        self.optimizer.zero_grad()
        scale = sum(batch.tokens for batch in batches) / sum(batch.tokens for batch in timed)
        return (middle - start) * scale + time.perf_counter() - middle

    def warm_step(self, batches: Sequence[MicroBatch], limit: int = 0) -> float:
        """Calls step, and repeats it if it triggered a compilation."""
        while True:
            graphs, seconds = compiled_graphs(), self.step(batches, limit)
            if compiled_graphs() == graphs:
                return seconds

    def compile(self) -> None:
        for block in self.blocks():
            block.compile(dynamic=True)
        self.compiled = True

    def choose_compile(self, mode: str, batch: MicroBatch) -> dict[str, float]:
        """Compiles the blocks if mode is "on", or "auto" and that is faster. Returns the trial's seconds."""
        self.step([batch])  # warmup: allocates the heap and the optimizer state
        if mode == "off":
            return {}
        trial = {"eager": self.step([batch])} if mode == "auto" else {}
        self.compile()
        trial["compiled"] = self.warm_step([batch])
        self.compiled = trial["compiled"] < trial.get("eager", math.inf)
        return trial

    def set_rate(self, step: int, steps: int) -> None:
        """Sets the learning rate of a linear schedule."""
        warmup = self.settings["warmup"]
        scale = (step + 1) / warmup if step < warmup else (steps - step) / (steps - warmup)
        self.optimizer.param_groups[0]["lr"] = self.settings["lr"] * scale

    def evaluate(self, examples: Sequence[Example], batch_size: int) -> tuple[int, float]:
        """Returns how many first lines of greedy replies equal the answer, and the seconds."""
        self.model.eval()
        examples = sorted(examples, key=lambda x: len(x.prompt))
        max_tokens = max(len(x.answer) - 1 for x in examples) + ANSWER_SLACK
        correct, start = 0, time.perf_counter()
        for first in range(0, len(examples), batch_size):
            batch = examples[first : first + batch_size]
            inputs = self.tokenizer.pad({"input_ids": [x.prompt for x in batch]}, return_tensors="pt")
            with torch.inference_mode():
                output = self.model.generate(**inputs, do_sample=False, max_new_tokens=max_tokens)
            replies = self.tokenizer.batch_decode(output[:, inputs.input_ids.shape[1] :], skip_special_tokens=True)
            for x, reply in zip(batch, replies, strict=True):
                correct += reply.lstrip().split("\n")[0].strip() == self.tokenizer.decode(x.answer[:-1]).strip()
        return correct, time.perf_counter() - start
