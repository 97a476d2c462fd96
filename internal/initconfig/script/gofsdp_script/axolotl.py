"""Removes the steps of Axolotl that need a real GPU, or that replace files. devices.py shows it the simulated GPU."""

from __future__ import annotations

from typing import Any

from .patching import after_import, skip, wrap

FUSED_ATTENTION = ("qwen3", "qwen3_moe", "qwen3_vl", "qwen3_5", "qwen3_5_moe")


@after_import("axolotl.train")
def patch_output(module: Any) -> None:
    """Before training, Axolotl replaces the configs and the model card beside any earlier result."""
    wrap(module, "save_initial_configs", skip)
    wrap(module, "setup_model_card", skip)


@after_import("axolotl.monkeypatch.lora_kernels")
def patch_kernels(module: Any) -> None:
    """These Triton kernels compute what PEFT's layers do."""
    wrap(module, "patch_self_attn_lora", skip)
    wrap(module, "apply_lora_kernel_patches", lambda _, model, *args, **options: model)


@after_import(*(f"axolotl.monkeypatch.models.{name}.fused_attn" for name in FUSED_ATTENTION))
def patch_attention(module: Any) -> None:
    """These Triton kernels compute the model's own norms and rotation of queries and keys."""
    wrap(module, f"patch_{module.__name__.split('.')[-2]}_fused_attn", skip)


@after_import("axolotl.utils.callbacks")
def patch_watchdog(module: Any) -> None:
    """The watchdog only ends a run that has diverged, so it is named like a callback that reports."""
    wrap(getattr(module, "LossWatchDogCallback", None), "on_step_end", skip)


@after_import("axolotl.loaders.model")
def patch_seed(module: Any) -> None:
    """The ranks would agree on a seed for the adapters through a store, which the fake process group lacks."""
    wrap(module.ModelLoader, "_reinit_lora_from_seed", skip)
