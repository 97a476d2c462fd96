"""Removes the steps of Axolotl that need a real GPU, or that replace files. devices.py shows it the simulated GPU."""

from __future__ import annotations

from typing import Any

from .patching import after_import, skip, wrap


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


@after_import("axolotl.loaders.model")
def patch_seed(module: Any) -> None:
    """The ranks would agree on a seed for the adapters through a store, which the fake process group lacks."""
    wrap(module.ModelLoader, "_reinit_lora_from_seed", skip)
