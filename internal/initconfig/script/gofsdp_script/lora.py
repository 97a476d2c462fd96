"""Describes the trainer's adapter from its layers, which a script may change after PEFT has read the LoraConfig."""

from __future__ import annotations

import dataclasses
import math
import re
from typing import Any, NamedTuple

from . import models, session

CARRIED_FIELDS = frozenset(
    "r lora_alpha lora_dropout use_rslora target_modules exclude_modules layers_to_transform layers_pattern task_type "
    "modules_to_save peft_type peft_version base_model_name_or_path revision inference_mode auto_mapping runtime_config "
    "init_lora_weights ensure_weight_tying".split()
)


class Settings(NamedTuple):
    rank: int
    alpha: float
    dropout: float


def name_of(path: str, layer: Any) -> str:
    """Returns the name of an adapter's module or parameter. That of one expert is the name of all experts' parameter."""
    parameter = getattr(layer, "parameter_name", "weight")
    name = models.own_name(path) + ("" if parameter == "weight" else f".{parameter}")
    name = re.sub(r"\.experts\.\d+\.(gate|up)_proj$", ".experts.gate_up_proj", name)
    return re.sub(r"\.experts\.\d+\.", ".experts.", name)


def own_fields(config: Any) -> dict[str, Any]:
    """Returns a LoraConfig's fields, without what PEFT adds when it moves targets to the experts' and routers' parameters."""
    fields = {field.name: getattr(config, field.name) for field in dataclasses.fields(config)}
    parameters = fields.get("target_parameters") or ()
    if parameters and all(name.endswith(("gate_up_proj", "down_proj", "gate.weight")) for name in parameters):
        del fields["target_parameters"]
        for name in ("rank_pattern", "alpha_pattern"):
            fields[name] = {key: value for key, value in (fields[name] or {}).items() if not key.endswith("gate_up_proj")}
    return fields


def settings_of(layer: Any, adapter: str, config: Any) -> Settings:
    """Returns the settings that give a layer's forward pass. The alpha includes the effect of set_scale."""
    rank = layer.lora_A[adapter].weight.shape[0]
    if hasattr(layer, "parameter_name"):  # A stacks the experts, and gate_up_proj has twice the rank at the same scale
        rank = layer.r[adapter] if layer.r[adapter] != 2 * config.r else config.r
    alpha = float(layer.scaling[adapter]) * (math.sqrt(rank) if config.use_rslora else rank)
    alpha = config.lora_alpha if math.isclose(alpha, config.lora_alpha) else alpha
    return Settings(rank, alpha, getattr(layer.lora_dropout[adapter], "p", 0.0))


def check_config(config: Any, is_continued: bool, place: str) -> None:
    default = type(config)()
    for name, value in own_fields(config).items():
        if name not in CARRIED_FIELDS and value and value != getattr(default, name):
            session.refuse(name, "only plain LoRA is supported, and the LoraConfig has this setting", place)
    if config.init_lora_weights == "gaussian" and not is_continued:
        session.differ("init_lora_weights", "the matrices A start from PEFT's default distribution")
    elif config.init_lora_weights not in (True, "gaussian"):
        session.refuse("init_lora_weights", f"{config.init_lora_weights} is not supported, only the default", place)


def trained_layers(base: Any, adapter: str, is_continued: bool, place: str) -> dict[str, Any]:
    """Returns the layers whose adapter trains. A new adapter that is frozen or disabled adds 0, and so is left out."""
    trained, partial, idle = {}, [], []
    for path, layer in base.named_modules():
        if adapter not in getattr(layer, "lora_A", ()):
            continue
        name, matrices = name_of(path, layer), (layer.lora_A[adapter].weight, layer.lora_B[adapter].weight)
        trains = [matrix.requires_grad for matrix in matrices]
        if not all(matrix.is_meta for matrix in matrices):
            session.refuse("weights", "the script replaces lora_A or lora_B; the run initializes them", place)
        if not any(trains) or layer.disable_adapters or adapter not in layer.active_adapters:
            idle.append(name)
            continue
        trained[name] = layer
        if not all(trains):
            partial.append(name)
    if partial:
        text = f"the script freezes only one of lora_A and lora_B in {partial[0]}; the run always trains both"
        session.refuse("lora", text, place)
    if is_continued and idle and trained:
        text = f"the script does not train the loaded adapter in {idle[0]}; train all of it, as the run does if ignored"
        session.refuse("lora", text, place)
    return trained


def shared_settings(layers: dict[str, Any], adapter: str, config: Any, is_continued: bool, place: str) -> Settings:
    """Returns the settings of all layers. If the run cannot have them, it refuses them and returns the LoraConfig's."""
    configured = Settings(config.r, config.lora_alpha, config.lora_dropout)
    fields = own_fields(config)
    if not layers or fields["rank_pattern"] or fields["alpha_pattern"]:  # these are refused already
        return configured
    found = {name: settings_of(layer, adapter, config) for name, layer in layers.items()}
    if all(getattr(layer, "gofsdp_dropout_disabled", False) for layer in layers.values()):
        found = {name: settings._replace(dropout=configured.dropout) for name, settings in found.items()}
    shared = next(iter(found.values()))
    if len(set(found.values())) == 1 and shared.alpha > 0 and (shared == configured or not is_continued):
        return shared
    name = next((name for name in found if found[name] != configured), next(iter(found)))
    rank, alpha, dropout = found[name]
    rule = "a loaded adapter keeps its own" if is_continued else "all layers share them, with a positive alpha"
    text = f"the script gives {name} rank {rank}, alpha {alpha:g} and dropout {dropout:g}, but {rule}"
    session.refuse("lora", text + "; remove the change, as the run does if ignored", place)
    return configured


def describe(model: Any, base: Any) -> dict[str, Any] | None:
    configs = getattr(model, "peft_config", None)
    if not configs:
        return None
    names = model.active_adapters() if callable(model.active_adapters) else model.active_adapters
    adapter, config, place = names[0], configs[names[0]], base.gofsdp_source.place
    if type(config).__name__ != "LoraConfig" or len(names) > 1:
        session.stop("peft_config", f"{type(config).__name__} is not supported; the run trains one LoRA adapter")
    continued = vars(model).get("gofsdp_adapters", {}).get(adapter, "")
    check_config(config, bool(continued), place)
    if any("lora_embedding" in name and value.requires_grad for name, value in base.named_parameters()):
        session.refuse("target_modules", "the embedding cannot get an adapter; use modules_to_save", place)
    layers = trained_layers(base, adapter, bool(continued), place)
    if not layers:
        session.refuse("peft_config", "no adapter is trained; load it with is_trainable=True", place, fatal=True)
    settings = shared_settings(layers, adapter, config, bool(continued), place)
    return settings._asdict() | {"rank_stabilized": config.use_rslora, "modules": list(layers), "continued": continued}
