"""The PyTorch half of epoch.py: trains adapters for one epoch in fp32, with Unsloth or with peer.py's tuned PEFT.

`epoch_peer.py JOB DIR` writes DIR/progress.csv as gofsdp does, and its libraries' versions to DIR/run.json.
Libraries are imported late, because Unsloth reads its settings on import, and must precede transformers.
"""

import itertools
import json
import os
import sys
import time
from importlib import metadata
from pathlib import Path
from typing import Any

from banking77 import Record

LIBRARIES = ("torch", "transformers", "peft", "trl", "unsloth", "unsloth_zoo")


class Progress:
    def __init__(self) -> None:
        self.tokens = 0
        self.since = time.perf_counter()
        self.write("tokens,step_time,graphs,eval_loss")

    def write(self, line: str) -> None:
        with open("progress.csv", "a") as file:
            print(line, file=file)

    def step(self, examples: list[Any]) -> None:
        from peer import compiled_graphs, length

        self.tokens += length(examples)
        self.write(f"{self.tokens},{time.perf_counter() - self.since},{compiled_graphs()},")
        self.since = time.perf_counter()


def encode_steps(task: Record, tokenizer: Any) -> list[list[Any]]:
    """Returns each step's examples by length. The longest step is the first, so that no timed step grows the heap."""
    from peer import encode, length

    examples = [encode(tokenizer, row) for row in task["train"]]
    size = task["settings"]["examples_per_step"]
    steps = [sorted(examples[first : first + size], key=len) for first in range(0, len(examples), size)]
    longest = max(steps[:-1], key=length)  # the last step may be partial
    return sorted(steps, key=lambda step: step is not longest)


def train_peft(task: Record, progress: Progress, compiled: bool) -> tuple[Any, Any]:
    """Returns the trained model and its tokenizer."""
    from peer import Peer, micro_batches

    lora = task["settings"]["lora"]
    peer = Peer(task["model"], task["threads"], (lora["rank"], lora["alpha"]))
    peer.configure(task["settings"])
    if compiled:
        peer.compile()
    steps = encode_steps(task, peer.tokenizer)
    batches = [micro_batches(examples) for examples in steps]
    for number, examples in enumerate(steps):
        peer.set_rate(number, len(steps))
        peer.step(batches[number])
        progress.step(examples)
    return peer.model, peer.tokenizer


def train_unsloth(task: Record, progress: Progress, compiled: bool, accumulation: int = 1, padding_free: bool = True) -> tuple[Any, Any]:
    """Returns the trained model and its tokenizer. accumulation is the number of micro-batches in a step."""
    os.environ.update(
        UNSLOTH_DISABLE_STATISTICS="1",
        UNSLOTH_AUTO_INSTALL="0",
        UNSLOTH_CPU_THREADS=str(task["threads"]),
        UNSLOTH_CPU_COMPILE=str(int(compiled)),
        UNSLOTH_CPU_BF16="0",
        UNSLOTH_CPU_FROZEN_BF16="0",  # bf16 storage would be widened at every call
    )
    from unsloth import FastLanguageModel  # isort: skip
    import datasets
    import torch
    import transformers
    import trl

    settings = task["settings"]
    lora, adam = settings["lora"], settings["optimizer"]
    model, tokenizer = FastLanguageModel.from_pretrained(
        task["model"], dtype=torch.float32, load_in_4bit=False, use_exact_model_name=True, use_gradient_checkpointing=False
    )
    model = FastLanguageModel.get_peft_model(model, r=lora["rank"], lora_alpha=lora["alpha"], use_gradient_checkpointing=False)
    steps = encode_steps(task, tokenizer)

    class Report(transformers.TrainerCallback):
        def on_step_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
            progress.step(steps[state.global_step - 1])

    config = trl.SFTConfig(
        output_dir=".", use_cpu=True, report_to=[], save_strategy="no", logging_strategy="no", disable_tqdm=True,
        bf16=False, gradient_checkpointing=False, optim="adamw_torch_fused", padding_free=padding_free, max_length=None,
        num_train_epochs=1, train_sampling_strategy="sequential",
        per_device_train_batch_size=len(steps[0]) // accumulation, gradient_accumulation_steps=accumulation,
        learning_rate=settings["lr"], warmup_steps=settings["warmup"], max_grad_norm=settings["clip"],
        adam_beta2=adam["beta2"], weight_decay=adam["weight_decay"],
    )  # fmt: skip
    rows = datasets.Dataset.from_list([labelled(example) for example in itertools.chain(*steps)])
    trainer = trl.SFTTrainer(model=model, processing_class=tokenizer, args=config, train_dataset=rows, callbacks=[Report()])
    if padding_free and not trainer.args.padding_free:
        sys.exit("Unsloth turned padding_free off, so the comparison would be unfair")
    trainer.train()
    return model, tokenizer


def labelled(example: Any) -> dict[str, list[int]]:
    return {"input_ids": example.prompt + example.answer, "labels": [-100] * len(example.prompt) + example.answer}


def held_out_loss(model: Any, tokenizer: Any, chats: list[Record]) -> float:
    """Returns the mean loss per token of the replies."""
    import torch
    from peer import encode

    examples = [encode(tokenizer, chat) for chat in chats]
    total = 0.0
    model.eval()
    with torch.no_grad(), torch.compiler.set_stance("force_eager"):
        for example in examples:
            inputs = {name: torch.tensor([ids]) for name, ids in labelled(example).items()}
            total += model(**inputs, use_cache=False).loss.item() * len(example.answer)
    return total / sum(len(example.answer) for example in examples)


def main(directory: Path, task: Record, library: str, **options: Any) -> None:
    directory.mkdir()
    os.chdir(directory)
    progress = Progress()
    train = train_unsloth if library == "unsloth" else train_peft
    model, tokenizer = train(task, progress, **options)
    from peer import compiled_graphs

    if options["compiled"] and compiled_graphs() == 0:
        sys.exit(f"{library} compiled nothing; torch.compile needs g++ and Python's headers")
    progress.write(f",,,{held_out_loss(model, tokenizer, task['held_out'])}")
    Path("run.json").write_text(json.dumps({name: metadata.version(name) for name in LIBRARIES if name in sys.modules}))


if __name__ == "__main__":
    main(Path(sys.argv[2]), **json.loads(Path(sys.argv[1]).read_text()))
