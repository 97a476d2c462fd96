"""The PyTorch half of grpo.py: trains a gofsdp config with TRL's GRPOTrainer, and scores models in transformers.

`grpo_peer.py DIR` runs DIR/job.json and writes DIR/result.json. It is a process of its own to measure peak memory.
"""

import json
import os
import runpy
import signal
import sys
import time
from pathlib import Path
from statistics import mean
from typing import Any

import torch
import transformers
from banking77 import Record
from harness import ROOT
from peer import compiled_graphs, peak_memory
from scoring import Scorer

SCORING_BATCH = 25
WARMUP_TOKENS = 4
# TRL's defaults, bf16 and activation checkpointing, are slow on a CPU without bf16 instructions.
TUNED: Record = {
    "bf16": False,
    "activation_checkpointing": False,
    "optim": "adamw_torch_fused",
    "model_init_kwargs": {"dtype": "float32", "attn_implementation": "sdpa"},
}


def answer(completions: list[list[Record]], answer: list[str], **kwargs: object) -> list[float]:
    """gofsdp's built-in reward, for answers of one word."""
    replies = (completion[0]["content"].strip().partition("\n")[0].strip() for completion in completions)
    return [float(reply == expected) for reply, expected in zip(replies, answer, strict=True)]


def load_functions(config: Record, key: str = "rewards") -> list[Any]:
    specs = (spec.rpartition(":") for spec in config["train"]["grpo"].get(key, []))
    return [runpy.run_path(str(ROOT / file))[name] if file else {"answer": answer}[name] for file, _, name in specs]


def read_rows(path: str) -> list[Record]:
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


def held_out_rewards(model: str, config: Record) -> dict[str, float]:
    """Returns each function's mean over the greedy replies to the validation rows, and their weighted sum."""
    scorer, grpo, rows = Scorer(model), config["train"]["grpo"], read_rows(config["data"]["validation"][0])
    scorer.tokenizer.padding_side = "left"
    completions = []
    for first in range(0, len(rows), SCORING_BATCH):
        chats = [row["prompt"] for row in rows[first : first + SCORING_BATCH]]
        inputs = scorer.tokenizer.apply_chat_template(chats, add_generation_prompt=True, padding=True, return_tensors="pt")
        ids = scorer.model.generate(**inputs, do_sample=False, max_new_tokens=grpo["max_completion_length"])
        replies = scorer.tokenizer.batch_decode(ids[:, inputs["input_ids"].shape[1] :], skip_special_tokens=True)
        completions += [[{"role": "assistant", "content": reply}] for reply in replies]
    columns = {"prompts": [row["prompt"] for row in rows], "answer": [row["answer"] for row in rows]}
    means = {f.__name__: mean(f(completions=completions, **columns)) for f in load_functions(config)}
    return means | {"reward": sum(w * value for w, value in zip(grpo["reward_weights"], means.values(), strict=True))}


class StepLog(transformers.TrainerCallback):
    """Records each step's metrics, and its seconds from generation through the optimizer."""

    def __init__(self) -> None:
        self.steps: list[Record] = []

    def on_step_begin(self, *args: Any, **kwargs: Any) -> None:
        self.start = time.perf_counter()

    def on_step_end(self, *args: Any, **kwargs: Any) -> None:
        self.seconds = time.perf_counter() - self.start

    def on_log(self, *args: Any, logs: Record, **kwargs: Any) -> None:
        if "reward" in logs:
            self.steps.append(logs | {"seconds": self.seconds, "graphs": compiled_graphs()})


class PauseBetweenSteps(transformers.TrainerCallback):
    """Makes the first step a warm-up with short replies. Before each later one, it saves the log and stops the process.

    A stopped process takes no CPU time from the other trainer, even if its threads spin while they wait.
    """

    def __init__(self, generation: Any, log: StepLog, path: Path) -> None:
        self.generation, self.log, self.path = generation, log, path
        self.max_new_tokens, generation.max_new_tokens = generation.max_new_tokens, WARMUP_TOKENS

    def on_step_begin(self, *args: Any, **kwargs: Any) -> None:
        if self.log.steps:
            self.generation.max_new_tokens = self.max_new_tokens
            self.path.write_text(json.dumps(self.log.steps))
            os.kill(os.getpid(), signal.SIGSTOP)


def compile_training_pass(block: Any) -> None:
    """Generation stays eager, as TRL has it: the KV cache would make each block compile separately."""
    eager, compiled = block.forward, torch.compile(block.forward, dynamic=True)
    block.forward = lambda *args, **kwargs: (compiled if torch.is_grad_enabled() else eager)(*args, **kwargs)


def train(
    directory: Path, config: Record, threads: int, options: Record, export: bool, compiled: bool, paused: bool = False
) -> Record:
    """options overrides the arguments of GRPOConfig. The export is directory/model, merged and in fp32."""
    import datasets
    import peft
    import trl.chat_template_utils

    torch.set_num_threads(threads)
    seed = config["data"].get("seed", 0)
    transformers.set_seed(seed)
    settings, options, log = config["train"], TUNED | options, StepLog()
    grpo, lora, adam = settings["grpo"], settings.get("lora"), settings["optimizer"]
    completions = grpo["prompts_per_step"] * grpo["num_generations"]
    tokenizer = None
    if tools := load_functions(config, "tools"):  # TRL does not know examples/tools/template.jinja, whose calls are Qwen3's
        tokenizer = transformers.AutoTokenizer.from_pretrained(config["model"], padding_side="left")
        tokenizer.response_template = trl.chat_template_utils.qwen3_template
    args = trl.GRPOConfig(
        output_dir=str(directory), use_cpu=True, report_to=[], save_strategy="no", disable_tqdm=True, logging_steps=1,
        seed=seed, max_steps=settings["steps"], learning_rate=float(settings["lr"]),
        lr_scheduler_type=settings["schedule"], adam_beta2=adam["beta2"], weight_decay=adam["weight_decay"],
        gradient_accumulation_steps=completions // options["per_device_train_batch_size"],
        **{key: grpo.get(key) for key in ("num_generations", "max_completion_length", "reward_weights")}, **options,
    )  # fmt: skip
    trainer = trl.GRPOTrainer(
        model=config["model"],
        reward_funcs=load_functions(config),
        tools=tools,
        processing_class=tokenizer,
        args=args,
        train_dataset=datasets.Dataset.from_list(read_rows(config["data"]["path"][0])),
        peft_config=peft.LoraConfig("CAUSAL_LM", r=lora["rank"], lora_alpha=lora["alpha"], target_modules="all-linear") if lora else None,
    )
    if paused:  # before the log, whose clock starts in the same event
        trainer.add_callback(PauseBetweenSteps(trainer.generation_config, log, directory / "steps.json"))
    trainer.add_callback(log)
    if compiled:
        for block in trainer.model.get_decoder().layers:
            compile_training_pass(block)
    trainer.train()
    result = {"steps": log.steps, "peak_memory_bytes": peak_memory(), "options": options}
    if export:
        (trainer.model.merge_and_unload() if lora else trainer.model).save_pretrained(directory / "model")
        trainer.processing_class.save_pretrained(directory / "model")
    return result


if __name__ == "__main__":
    run = Path(sys.argv[1])
    (run / "result.json").write_text(json.dumps(train(run, **json.loads((run / "job.json").read_text()))))
