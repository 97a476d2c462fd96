"""Starts a real trainer on each recipe of a file, and records what it would train. See README.md.

Usage: record.py TRAINER RECIPES.json RESULTS.json [--first-step]
"""

import contextlib
import copy
import importlib
import json
import os
import sys
import traceback
from collections.abc import Iterator
from typing import Any

import torch
import transformers
from transformers.trainer_callback import CallbackHandler

Record = dict[str, Any]
IGNORED = -100
END_OF_TURN = 259  # of the tiny models


class Recorded(BaseException):
    """Ends a trainer once its record is complete."""


def start_llamafactory(words: list[str]) -> None:
    from llamafactory.data import TEMPLATES
    from llamafactory.train.tuner import run_exp

    sys.argv = words[1:]
    templates = {name: copy.copy(template) for name, template in TEMPLATES.items()}
    try:
        run_exp(callbacks=[])
    finally:
        TEMPLATES.update(templates)  # a run writes its arguments into its template


def start_swift(words: list[str]) -> None:
    from swift.pipelines import rlhf_main, sft_main
    from swift.template.templates.qwen import Qwen2VLTemplate

    Qwen2VLTemplate.image_token_id = 268  # of the tiny model; ms-swift has Qwen's in its code
    (sft_main if words[1] == "sft" else rlhf_main)(words[2:])


def start_trl(words: list[str]) -> None:
    script = importlib.import_module("trl.scripts." + words[1])
    script.main(*script.make_parser().parse_args_and_config(words[2:]))


def read_examples(trainer: Any) -> Iterator[Record]:
    """Yields the tokens of one epoch's batches, and which of them are targets."""
    for batch in trainer.get_train_dataloader():
        for i, ids in enumerate(batch["input_ids"]):
            kept = batch["attention_mask"][i].bool() if "attention_mask" in batch else torch.ones_like(ids).bool()
            trained = batch["labels"][i] != IGNORED if "labels" in batch else batch["completion_mask"][i].bool()
            yield {"ids": ids[kept].tolist(), "trained": trained[kept].tolist()}


def read_parts(model: Any) -> Record:
    names = [name for name, p in model.named_parameters() if p.requires_grad]
    decoder = [(name, p) for name, p in model.named_parameters() if p.requires_grad and "visual" not in name]
    settings = {
        "encoder": any("visual.blocks" in name for name in names),
        "merger": any("visual.merger" in name for name in names),
        "full_weights": sum(p.numel() for name, p in decoder if "lora_" not in name),
        "train.lora.rank": 0,
    }
    for name, layer in model.named_modules():
        if "visual" not in name and getattr(layer, "r", None):
            rank = layer.r["default"]
            settings["train.lora.rank"] = rank
            settings["train.lora.alpha"] = layer.scaling["default"] * rank
            settings["train.lora.dropout"] = getattr(layer.lora_dropout["default"], "p", 0)
    targets = {name.split(".lora_")[0].rpartition(".")[2] for name, _ in decoder if "lora_" in name}
    return settings | {"targets": " ".join(sorted(targets))}


def read_preferences(trainer: Any) -> Record:
    loss = getattr(trainer, "loss_types", None) or getattr(trainer, "loss_type", "orpo")
    loss = loss[0] if isinstance(loss, list) else loss
    weights = [
        getattr(trainer, "ftx_gamma", 0),
        getattr(trainer, "cpo_alpha", 0),
        getattr(trainer.args, "rpo_alpha", 0),
    ]
    settings = {"train.dpo.beta": trainer.beta, "train.dpo.loss_type": loss}
    if loss == "simpo":
        settings["train.dpo.simpo_gamma"] = trainer.simpo_gamma
    return settings | {"train.dpo.sft_weight": max(weight or 0 for weight in weights)}


def read_grpo(trainer: Any) -> Record:
    args = trainer.args
    completions = args.per_device_train_batch_size * args.gradient_accumulation_steps
    settings = {
        "prompts_per_step": completions // trainer.num_generations,
        "updates_per_rollout": args.generation_batch_size // completions,
        "epsilon": trainer.epsilon_low,
        "epsilon_high": trainer.epsilon_high,
        "top_p": args.top_p,
        "mask_truncated_completions": bool(getattr(args, "overlong_filter", args.mask_truncated_completions)),
    }
    same = "num_generations max_completion_length temperature beta loss_type scale_rewards importance_sampling_level"
    settings |= {name: getattr(trainer, name) for name in same.split()}
    return {"train.grpo." + name: value for name, value in settings.items()} | {"rewards": len(trainer.reward_funcs)}


def read_trainer(trainer: Any) -> Record:
    args, group = trainer.args, trainer.optimizer.param_groups[0]
    steps = trainer.state.max_steps
    scheduler = getattr(trainer.lr_scheduler, "scheduler", trainer.lr_scheduler)
    settings = read_parts(trainer.model) | {
        "train.lr": group["initial_lr"],
        "train.optimizer.beta1": group["betas"][0],
        "train.optimizer.beta2": group["betas"][1],
        "train.optimizer.eps": group["eps"],
        "train.optimizer.weight_decay": group["weight_decay"],
        "train.clip": args.max_grad_norm,
        "train.seed": args.seed,
    }
    record: Record = {"steps": steps, "rates": [round(scheduler.lr_lambdas[0](step), 9) for step in range(steps)]}
    if hasattr(trainer, "num_generations"):
        return record | {"settings": settings | read_grpo(trainer)}
    settings["train.batch"] = args.per_device_train_batch_size * args.gradient_accumulation_steps
    if hasattr(trainer, "beta"):
        settings |= read_preferences(trainer)
    return record | {"settings": settings, "examples": list(read_examples(trainer))}


def install_hooks(record: Record) -> None:
    """Stops a trainer when its first step would begin, or with GRPO when it would sample."""
    trainers: list[Any] = []
    train, begin = transformers.Trainer.train, CallbackHandler.on_train_begin

    def wrapped_train(self: Any, *args: Any, **kwargs: Any) -> Any:
        trainers.append(self)
        return train(self, *args, **kwargs)

    def wrapped_begin(self: Any, *args: Any, **kwargs: Any) -> Any:
        record.update(read_trainer(trainers[-1]))
        if "examples" in record:
            raise Recorded
        return begin(self, *args, **kwargs)

    def generate(_: Any, *args: Any, **kwargs: Any) -> None:
        rows = zip(kwargs["input_ids"] if "input_ids" in kwargs else args[0], kwargs["attention_mask"], strict=True)
        record["examples"] = [{"ids": ids[mask.bool()].tolist()} for ids, mask in rows]
        raise Recorded

    for owner, name, hook in (
        (transformers.Trainer, "train", wrapped_train),
        (CallbackHandler, "on_train_begin", wrapped_begin),
        (transformers.GenerationMixin, "generate", generate),
    ):
        setattr(owner, name, hook)


def install_step_hooks(record: Record) -> None:
    """Stops a trainer when it logs its first step. The line break after an end token is masked, as every import says."""
    get_batch_samples = transformers.Trainer.get_batch_samples

    def mask_line_breaks(batch: Any) -> Any:
        batch["labels"][:, 1:][batch["input_ids"][:, :-1] == END_OF_TURN] = IGNORED
        return batch

    def wrapped_samples(self: Any, batches: Iterator[Any], *args: Any) -> Any:
        return get_batch_samples(self, map(mask_line_breaks, batches), *args)

    def log(_: Any, _args: Any, _state: Any, _control: Any, logs: Record) -> None:
        record.update(loss=float(logs["loss"]), norm=float(logs["grad_norm"]))
        raise Recorded

    for owner, name, hook in (
        (transformers.Trainer, "get_batch_samples", wrapped_samples),
        (CallbackHandler, "on_log", log),
    ):
        setattr(owner, name, hook)


def main() -> None:
    trainer, recipes, output, *first_step = sys.argv[1:]
    start = {"llamafactory": start_llamafactory, "swift": start_swift, "trl": start_trl}[trainer]
    record: Record = {}
    (install_step_hooks if first_step else install_hooks)(record)
    results = []
    with open(recipes) as file:
        commands = json.load(file)
    for words in commands:
        record.clear()
        environment = dict(os.environ)
        try:
            with contextlib.suppress(Recorded):
                start(words)
        except (Exception, SystemExit):
            record["error"] = traceback.format_exc()
        results.append(dict(record))
        os.environ.clear()
        os.environ.update(environment)
    with open(output, "w") as file:
        json.dump(results, file)


if __name__ == "__main__":
    main()
