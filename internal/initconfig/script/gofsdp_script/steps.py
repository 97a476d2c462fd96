"""Records the optimizer steps of the trainer's loop, with an empty training step. Package recipe compares them."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from . import callbacks, inspection, loop, models, origin, session
from .step_rows import StepRows

MAX_MICRO_BATCHES = 20_000  # bounds the time that a long run takes here
KEY = "optimizers"


class Recorder:
    def __init__(self, trainer: Any, batches: loop.Batches, rows: StepRows | None) -> None:
        import torch

        self.trainer = trainer
        self.per_epoch = batches.length
        self.rows = rows
        self.loss = torch.tensor(loop.STAND_IN)
        self.micro_batches = 0
        self.in_epoch = self.in_step = 0  # the micro-batches so far
        self.rates: list[list[float]] = []  # of each step and parameter group
        self.is_cut = False

    def training_step(self, _model: Any, batch: Any, *_: Any, **__: Any) -> Any:
        self.micro_batches += 1
        self.in_epoch += 1
        self.in_step += 1
        if self.rows:
            self.rows.add(batch)
        return self.loss

    def optimizer_step(self) -> None:
        self.rates.append([float(group["lr"]) for group in self.trainer.optimizer.param_groups])
        if self.rows:
            # Up to transformers 4.51, an epoch can end within a step. From 4.47 on, such a step also has more micro-batches.
            spans_epochs = self.in_step > self.in_epoch
            is_extended = spans_epochs and self.in_step > self.trainer.args.gradient_accumulation_steps
            self.rows.end_step(ends_epoch=spans_epochs or self.in_epoch == self.per_epoch, is_extended=is_extended)
        self.in_step = 0
        if len(self.rates) == self.trainer.state.max_steps:
            raise loop.Finished
        if self.micro_batches >= MAX_MICRO_BATCHES:
            self.is_cut = True
            raise loop.Finished


def is_given(trainer: Any, part: str) -> bool:
    """Reports whether the script has passed the trainer its "optimizer" or its "scheduler"."""
    names = ("optimizer", "optimizer_cls_and_kwargs") if part == "optimizer" else ("lr_scheduler",)
    return any(getattr(trainer, name, None) is not None for name in names)


def has_own(trainer: Any, part: str) -> bool:
    """Reports whether the arguments may not describe the trainer's "optimizer" or its "scheduler"."""
    methods = {name for name, _ in inspection.replaced_methods(trainer, origin.is_known)}
    creators = {f"create_{part}", "create_optimizer_and_scheduler"}
    return is_given(trainer, part) or not methods.isdisjoint(creators)


def check_optimizer(trainer: Any) -> None:
    """Refuses another algorithm than AdamW on all trainable parameters, and a schedule that follows the loss."""
    optimizer, place = trainer.optimizer, trainer.gofsdp_place
    kind, groups = type(optimizer), optimizer.param_groups
    is_adamw = kind.__name__ == "Adam" and not any(group["weight_decay"] for group in groups)
    is_adamw |= kind.__name__.removeprefix("Paged") in ("AdamW", "AdamW8bit", "AdamW32bit")
    options = sorted({name for group in groups for name in ("amsgrad", "maximize") if group.get(name)})
    if not is_adamw or options or not origin.is_installed(kind.__module__):
        session.refuse(KEY, f"the optimizer is {' with '.join([kind.__name__, *options])}; the run's is AdamW", place)
    elif kind.__name__.endswith("8bit"):
        session.differ(KEY, "AdamW's states are f32, not quantized")
    inspection.check_hooks([optimizer], "optimizer")
    held = {id(value) for group in groups for value in group["params"]}
    for name, value in inspection.base_of(trainer.model).named_parameters():
        if value.requires_grad and id(value) not in held:
            session.refuse(KEY, f"the optimizer lacks {name}, which the run would train; freeze it instead", place)
            break


def describe_groups(trainer: Any, rates: list[list[float]]) -> list[dict[str, Any]]:
    """Returns the optimizer's settings for the decoder's and the encoder's matrices and vectors in each group."""
    names = {id(value): name for name, value in inspection.base_of(trainer.model).named_parameters()}
    found: dict[tuple[int, bool, bool], dict[str, Any]] = {}
    for index, group in enumerate(trainer.optimizer.param_groups):
        settings = {"betas": list(group["betas"]), "eps": group["eps"], "weight_decay": group["weight_decay"]}
        settings["rates"] = [step[index] for step in rates]
        settings["peak"] = float(group.get("initial_lr") or max(settings["rates"]))
        for value in group["params"]:
            if value.requires_grad and id(value) in names:
                name = models.own_name(names[id(value)])
                is_vision, is_matrix = "visual." in name, value.ndim > 1
                part = {"parameter": name, "vision": is_vision, "matrix": is_matrix}
                found.setdefault((index, is_vision, is_matrix), settings | part)
    return sorted(found.values(), key=lambda group: (group["vision"], not group["matrix"]))


def set_arguments(trainer: Any, **values: Any) -> None:
    vars(trainer.args).update(values)
    vars(trainer).get("gofsdp_args", trainer.args).gofsdp_given.update(values)


def carry_optimizer(trainer: Any, group: dict[str, Any]) -> None:
    """Gives the arguments the settings of an optimizer that the script has made."""
    beta1, beta2 = group["betas"]
    set_arguments(trainer, adam_beta1=beta1, adam_beta2=beta2, adam_epsilon=group["eps"])
    set_arguments(trainer, weight_decay=group["weight_decay"], learning_rate=group["peak"])


def carry_schedule(trainer: Any, group: dict[str, Any]) -> None:
    """Gives the arguments the usual schedule that is nearest to the script's own. Package recipe checks every rate."""
    rates, peak, steps = group["rates"], group["peak"], trainer.state.max_steps
    warmup = rates.index(max(rates))
    shapes: dict[str, Callable[[float], float]] = {
        "constant_with_warmup": lambda _: 1.0,
        "linear": lambda x: 1 - x,
        "cosine": lambda x: (1 + math.cos(math.pi * x)) / 2,
    }

    def distance(name: str) -> float:
        return sum(abs(rate - peak * shapes[name](i / (steps - warmup))) for i, rate in enumerate(rates[warmup:]))

    set_arguments(trainer, lr_scheduler_type=min(shapes, key=distance), warmup_steps=warmup)
    if getattr(trainer.args, "warmup_ratio", None):
        trainer.args.warmup_ratio = 0.0


def observe(
    trainer: Any, train: Any, batches: loop.Batches, rows: StepRows | None, watched: dict[str, Callable[[], Any]]
) -> dict[str, Any]:
    """Returns script.Loop. watched has functions whose results no callback may change, by their descriptions."""
    recorder, runner = Recorder(trainer, batches, rows), callbacks.Runner(trainer, watched)
    own_optimizer, own_schedule = has_own(trainer, "optimizer"), has_own(trainer, "scheduler")
    if is_given(trainer, "optimizer"):  # otherwise optim may choose it, which the loop cannot see, because it always takes AdamW
        set_arguments(trainer, optim=type(trainer.args.optim)("adamw_torch"))

    def on_event(event: str, **options: Any) -> None:
        if event == "on_epoch_begin":
            recorder.in_epoch = 0
        runner.on_event(event, **options)

    if hasattr(trainer.lr_scheduler, "patience"):
        session.refuse(KEY, "the schedule follows the held-out loss; the run's does not", trainer.gofsdp_place)
    try:
        loop.run(trainer, train, batches, recorder.training_step, recorder.optimizer_step, on_event)
        failure = "" if recorder.rates else "it took no step"
    except Exception as error:
        failure = session.summary(error)
    runner.finish(is_complete=not failure and not recorder.is_cut)
    if failure:
        if own_optimizer or own_schedule:
            text = f"the script has its own optimizer or schedule, and its loop fails without weights: {failure}"
            session.refuse(KEY, text, trainer.gofsdp_place)
        return {"failure": failure}
    check_optimizer(trainer)
    result = {"steps": trainer.state.max_steps, "place": trainer.gofsdp_place, "batches": rows.finish() if rows else []}
    if any(finding.key == KEY for finding in session.refusals):
        return result
    groups = describe_groups(trainer, recorder.rates)
    if groups and (own_optimizer or own_schedule):
        carry_optimizer(trainer, groups[0])
        if own_schedule:
            carry_schedule(trainer, groups[0])
        if any(group["weight_decay"] and not group["matrix"] for group in groups):
            session.differ(KEY, "norms and biases get no weight decay, whereas the script's optimizer decays them")
    return result | {"groups": groups}
