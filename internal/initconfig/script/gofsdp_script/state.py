"""Finds the settings with which a trainer trains, where they are not those of its arguments.

A constructor copies arguments into attributes, and training reads the copies. A script can change either afterward.
"""

from __future__ import annotations

import copy
import dataclasses
import re
from typing import Any

from . import assignments, inspection, session
from .patching import after_import

# The attributes that copy an argument of another name.
ARGUMENT_NAMES = {"epsilon_low": "epsilon", "loss_types": "loss_type"}
# The settings that GRPO holds twice: in an attribute, and under these names in its generation_config.
SAMPLING = {name: name for name in ("temperature", "top_p", "top_k", "min_p", "repetition_penalty")}
SAMPLING |= {"max_completion_length": "max_new_tokens"}
# The settings that do not change training, or that are read at train().
HARMLESS = re.compile(
    r"_.*|gofsdp_.*|.*_token_ids?|pad_token|(train|eval)_dataset|ref_model|reward_(func_names|processing_classes)"
    r"|model_accepts_loss_kwargs|precompute_ref_logps|use_cache|cache_implementation|disable_compile|compile_config"
)
# Those of Trainer's own attributes that change training, and that nothing else checks.
TRAINER_SETTINGS = {"neftune_noise_alpha", "label_smoother"}
BATCH = "per_device_train_batch_size"


@dataclasses.dataclass
class Snapshot:
    attributes: dict[str, Any]
    arguments: dict[str, Any]
    sampling: dict[str, Any]


@after_import("transformers.tokenization_utils_base")
def watch_tokenizers(module: Any) -> None:
    assignments.watch(module.PreTrainedTokenizerBase)


def is_setting(value: Any) -> bool:
    if isinstance(value, dict | list | tuple):
        return all(map(is_setting, value.values() if isinstance(value, dict) else value))
    return isinstance(value, int | float | str | None)


def settings_of(owner: Any) -> dict[str, Any]:
    """Returns copies of the attributes that are plain values."""
    values = {name: value for name, value in getattr(owner, "__dict__", {}).items() if not HARMLESS.fullmatch(name)}
    if (weights := values.get("reward_weights")) is not None:
        values["reward_weights"] = [float(f"{float(weight):.7g}") for weight in weights]  # without float32's noise
    return {name: copy.deepcopy(value) for name, value in values.items() if is_setting(value)}


def record(trainer: Any) -> None:
    """Keeps the settings of a trainer whose constructor has returned."""
    sampling = getattr(trainer, "generation_config", None)
    trainer.gofsdp_built = Snapshot(settings_of(trainer), settings_of(trainer.args), settings_of(sampling))
    assignments.watch(type(trainer))
    if sampling is not None:
        assignments.watch(type(sampling))


def refuse_change(trainer: Any, owner: Any, name: str) -> None:
    path = name if owner is trainer else f"generation_config.{name}"
    text = f"the script changes the trainer's {path} after building it; set it in {type(trainer.args).__name__} instead"
    session.refuse(name, text, assignments.place_of(owner, name) or trainer.gofsdp_place)


def check_sampling(trainer: Any, changed: dict[str, Any]) -> None:
    """Refuses changes of GRPO's generation_config, except where its attribute agrees. A run has one value for both."""
    config = getattr(trainer, "generation_config", None)
    if config is None:
        return
    before, now = trainer.gofsdp_built.sampling, settings_of(config)
    unmatched = {name for name in now if now[name] != before.get(name)}
    for attribute, name in SAMPLING.items():
        if attribute in changed and changed[attribute] == now.get(name):
            unmatched.discard(name)
        elif attribute in changed and name not in unmatched:
            refuse_change(trainer, trainer, attribute)
            del changed[attribute]
    for name in sorted(unmatched):
        refuse_change(trainer, config, name)


def resolve_arguments(trainer: Any) -> None:
    """Gives the arguments the values that training would read, and refuses the changes that no argument expresses."""
    args, built, now = trainer.args, trainer.gofsdp_built, settings_of(trainer)
    names = built.attributes.keys() - (trainer.gofsdp_own | trainer.gofsdp_inherited - TRAINER_SETTINGS)
    changed = {name: now.get(name, getattr(trainer, name, None)) for name in sorted(names)}
    changed = {name: value for name, value in changed.items() if name not in now or value != built.attributes[name]}
    check_sampling(trainer, changed)
    if hasattr(trainer, "num_generations") and getattr(args, BATCH) != built.arguments[BATCH]:  # rows.py measures others
        session.refuse(BATCH, "the script changes it after the trainer has sized its rollouts", trainer.gofsdp_place)
    if "epsilon_low" in changed and "epsilon_high" in now:  # its argument may be None, which follows epsilon
        changed["epsilon_high"] = now["epsilon_high"]
    for name in sorted(names):
        argument = ARGUMENT_NAMES.get(name, name)
        if name in changed and argument in built.arguments and is_setting(changed[name]):
            setattr(args, argument, changed[name])
            vars(trainer).get("gofsdp_args", args).gofsdp_given.add(argument)
        elif name in changed:
            refuse_change(trainer, trainer, name)
        elif argument in built.arguments and getattr(args, argument) != built.arguments[argument]:
            setattr(args, argument, built.arguments[argument])
            session.differ(argument, "the script changes it after the trainer has copied it, so both keep the old value")


def describe_stops(trainer: Any) -> list[dict[str, Any]]:
    """Returns the tokens at which GRPO ends a completion."""
    tokenizer, config = inspection.tokenizer_of(trainer), getattr(trainer, "generation_config", None)
    stops: dict[int, dict[str, Any]] = {}
    for owner, name in ((config, "eos_token_id"), (trainer, "eos_token_ids"), (trainer, "eos_token_id")):
        ids = getattr(owner, name, None)
        for index in [ids] if isinstance(ids, int) else ids or []:
            places = [assignments.place_of(tokenizer, setting) for setting in ("eos_token", "eos_token_id")]
            places = [*(places if index == tokenizer.eos_token_id else []), assignments.place_of(owner, name)]
            place = next(filter(None, places), trainer.gofsdp_place)
            stops.setdefault(index, {"id": index, "text": tokenizer.decode([index]), "place": place})
    return list(stops.values())
