"""The Qwen3.5 rows of compare.py: eight blocks of the 0.8B model's shape, with random weights.

As a script, it runs one PEFT step on the model in argv[1] and prints the process's peak memory.
"""

import functools
import importlib
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import torch
import transformers
from banking77 import Record
from harness import CHATS, LORA, LORA_ALPHA, LORA_RANK, UNSHARED, Harness, Job, compare_steps
from peer import Example, MicroBatch, Peer, lay_out, peak_memory

TOKENIZER = "HuggingFaceTB/SmolLM2-135M-Instruct"
TEXT_VOCABULARY, TEXT_LENGTH, TEXT_SEQUENCES = 8192, 512, 2
MEMORY_LENGTH = 2048
SHAPE: Record = {
    "hidden_size": 1024,
    "intermediate_size": 3584,
    "num_hidden_layers": 8,
    "num_attention_heads": 8,
    "num_key_value_heads": 2,
    "linear_num_value_heads": 16,
    "tie_word_embeddings": True,
}


def model(harness: Harness, chats: bool) -> Path:
    """Returns the directory of a random model. For chats it has SmolLM2's vocabulary."""
    path: Path = harness.work / f"qwen35-{'chats' if chats else 'text'}"
    if path.exists():
        return path
    tokenizer = transformers.AutoTokenizer.from_pretrained(TOKENIZER)
    vocabulary = len(tokenizer) if chats else TEXT_VOCABULARY
    config = transformers.AutoConfig.for_model("qwen3_5_text", vocab_size=vocabulary, **SHAPE)
    torch.manual_seed(0)
    transformers.AutoModelForCausalLM.from_config(config, dtype=torch.float32).save_pretrained(path)
    if chats:
        tokenizer.save_pretrained(path)
    return path


def text_job(harness: Harness, length: int, sequences: int) -> Job:
    """Returns a job on random tokens, in which every sequence is one document."""
    shape: Job = {"data.path": "random", "data.sequence_length": length, "train.batch": sequences}
    return {**UNSHARED, "model": model(harness, chats=False), **shape}


def random_examples(length: int, count: int) -> list[Example]:
    return [Example(ids[:1], ids[1:]) for ids in torch.randint(TEXT_VOCABULARY, (count, length + 1)).tolist()]


def padded(examples: Sequence[Example], count: int) -> list[MicroBatch]:
    """Splits sorted examples into micro-batches with one example per row, because packed rows leak in transformers."""
    n = len(examples)
    return [lay_out([[x] for x in examples[i * n // count : (i + 1) * n // count]]) for i in range(count)]


@functools.cache
def exclude_delta_rule_from_compile() -> None:
    """Keeps the delta rule eager, because torch.compile unrolls its loops and takes minutes for each shape."""
    module: Any = importlib.import_module("transformers.models.qwen3_5.modeling_qwen3_5")
    module.torch_chunk_gated_delta_rule = torch.compiler.disable(module.torch_chunk_gated_delta_rule)


def speed(harness: Harness, chats: bool, lora: bool) -> Record:
    """Compares examples per second, with PyTorch at its best number of micro-batches."""
    args = harness.args
    job = CHATS | {"model": model(harness, chats)} if chats else text_job(harness, TEXT_LENGTH, TEXT_SEQUENCES)
    job |= LORA if lora else {}
    run = harness.time_steps(job, args.steps or 2)
    adapters = (LORA_RANK, LORA_ALPHA) if lora else None
    peer = Peer(str(job["model"]), run.record["threads"], adapters, tokenizer_dir=TOKENIZER)
    peer.configure(run.settings)
    per_step, examples = float(TEXT_SEQUENCES), random_examples(TEXT_LENGTH, TEXT_SEQUENCES)
    if chats:
        everything = sorted(map(peer.encode, harness.records("chats")), key=len)
        per_step = len(everything) * run.settings["batch"] / harness.sequences(job)
        count = round(per_step)  # evenly spaced examples have the data's mean length
        examples = [everything[(2 * i + 1) * len(everything) // (2 * count)] for i in range(count)]
    splits = (4, 8, 16, 32) if chats else (1, 2)
    peer.step(padded(examples, splits[0]), limit=1)  # warmup: grows the heap
    trials = {count: peer.step(padded(examples, count)) for count in splits}
    batches = padded(examples, min(trials, key=trials.__getitem__))
    exclude_delta_rule_from_compile()
    compile_trial = peer.choose_compile(args.compile, batches[len(batches) // 2])
    runs, theirs = harness.alternate(job, run, lambda: peer.warm_step(batches), args.steps or 1)
    return {
        **compare_steps(runs, theirs, per_step, len(examples)),
        "job": {key: value for key, value in job.items() if key != "model"},
        "pytorch": {
            "compiled": peer.compiled,
            "trial_seconds": compile_trial,
            "seconds_by_micro_batches": trials,
            "micro_batches": [list(batch.ids.shape) for batch in batches],
        },
    }


def memory(harness: Harness, checkpointing: bool) -> Record:
    """Compares the peak RSS of one LoRA step, with or without activation checkpointing on both sides."""
    job = text_job(harness, MEMORY_LENGTH, 1) | LORA | {"scaling.sharding.strategy": "no_shard"}
    run = harness.time_steps(job | {"train.recompute": "block" if checkpointing else "none"}, 0)
    command = [sys.executable, __file__, str(job["model"]), str(run.record["threads"]), str(checkpointing)]
    theirs = int(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.split()[-1])
    ours = run.record["figures"]["peak_memory_bytes"]
    return {"ratio": ours / theirs, "peak_memory_bytes": {"gofsdp": ours, "peft": theirs}}


def main() -> None:
    peer = Peer(sys.argv[1], int(sys.argv[2]), (LORA_RANK, LORA_ALPHA), tokenizer_dir=TOKENIZER)
    peer.settings = {"clip": 1.0}
    if sys.argv[3] == "True":
        peer.model.gradient_checkpointing_enable({"use_reentrant": False})
    peer.step(padded(random_examples(MEMORY_LENGTH, 1), 1))
    print(peak_memory())


if __name__ == "__main__":
    main()
