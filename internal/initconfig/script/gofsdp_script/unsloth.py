"""Runs Unsloth's own GPU code path, because its CPU and MLX paths have other defaults.

devices.py shows Unsloth the simulated GPU. This module removes the steps that need a real one, or weights.
"""

from __future__ import annotations

import os
import re
import sys
import warnings
from typing import Any

from . import guards, models, origin, session, trainers
from .patching import after_import, skip, wrap

LOADERS = ("FastLanguageModel", "FastModel")  # FastVisionModel and FastTextModel inherit from FastModel
REFUSED_OPTIONS = {
    "qat_scheme": "there is no quantization-aware training",
    "load_in_fp8": "a base is quantized only to NF4 or int8",
    "float8_training": "there is no training in fp8",
}


def install() -> None:
    os.environ.update(
        UNSLOTH_FORCE_GPU_PATH="1",
        UNSLOTH_DISABLE_CPU_FALLBACK="1",
        UNSLOTH_DISABLE_STATISTICS="1",
        UNSLOTH_AUTO_INSTALL="0",
        UNSLOTH_COMPILE_LOCATION=str(session.DIRECTORY / "unsloth_compiled_cache"),
    )
    # As root, Unsloth runs ldconfig if it finds no CUDA library.
    wrap(os, "system", lambda original, command: 0 if origin.called_by_unsloth() else original(command))
    warnings.filterwarnings("ignore", "Unsloth: (Running `ldconfig|CUDA is not linked)")


@after_import("torch")
def patch_streams(torch: Any) -> None:
    torch._C._cuda_getCurrentRawStream = lambda index: 0


@after_import("unsloth.device_type", "unsloth_zoo.device_type")
def allow_quantization(module: Any) -> None:
    """Without bitsandbytes' CUDA kernels, Unsloth would turn load_in_4bit off."""
    module.ALLOW_BITSANDBYTES = True
    module.ALLOW_PREQUANTIZED_MODELS = True


@after_import("unsloth.models._utils", "unsloth.models.loader_utils")
def patch_weight_files(module: Any) -> None:
    wrap(module, "maybe_prefetch_hf_snapshot", skip)
    wrap(module, "warn_if_bitsandbytes_quantized_nothing", skip)
    wrap(module, "offload_input_embeddings", skip)
    wrap(module, "offload_output_embeddings", skip)


@after_import("unsloth_zoo.gradient_checkpointing")
def patch_offloading(module: Any) -> None:
    wrap(module, "patch_unsloth_smart_gradient_checkpointing", skip)  # it allocates pinned buffers and streams


@after_import("unsloth_zoo.tokenizer_utils")
def patch_untrained_tokens(module: Any) -> None:
    def note(_: Any, model: Any, *args: Any, **options: Any) -> None:
        if model.get_input_embeddings().weight.requires_grad:
            session.differ("", "embedding rows of zeros stay so at first, whereas Unsloth sets them to the mean row")

    wrap(module, "fix_untrained_tokens", note)


@after_import("unsloth_zoo.tokenizer_utils")
def patch_new_tokens(module: Any) -> None:
    """add_new_tokens reads the embedding. The run initializes the new rows itself, so only their shape matters."""

    def mean_rows(_: Any, model: Any, *args: Any, **options: Any) -> tuple[Any, Any]:
        return model.get_input_embeddings().weight[0].detach(), model.get_output_embeddings().weight[0].detach()

    def check_existing(original: Any, *args: Any, **options: Any) -> Any:
        try:
            return original(*args, **options)
        except (RuntimeError, NotImplementedError):
            session.stop("weights", "add_new_tokens reads weights if no token is new; remove the call")

    wrap(module, "mean_of_trained_tokens", mean_rows)
    wrap(module, "_existing_tokens_need_training", check_existing)


@after_import("unsloth.save")
def guard_saving(module: Any) -> None:
    for name in list(vars(module)):
        if re.fullmatch(r"unsloth_\w*push_to_hub\w*", name):
            wrap(module, name, guards.refuse_upload)
        elif re.fullmatch(r"unsloth_(?!tokenizer)\w*save\w*", name):
            wrap(module, name, guards.refuse_saving)


def check_options(original: Any, *args: Any, **options: Any) -> Any:
    for name, text in REFUSED_OPTIONS.items():
        if options.pop(name, None):
            session.refuse(name, text)
    return original(*args, **options)


def load_model(original: Any, *args: Any, **options: Any) -> Any:
    options.pop("fast_inference", None)  # vLLM
    loaded = check_options(original, *args, **options)
    if pad := getattr(getattr(loaded[1], "tokenizer", loaded[1]), "pad_token", None):
        models.unsloth_pad_tokens.add(pad)
    wrap(sys.modules["transformers.trainer"].Trainer, "__init__", trainers.construct)  # Unsloth may have rebuilt it
    return loaded


@after_import("unsloth")
def patch_unsloth(module: Any) -> None:
    for name in LOADERS:
        if loader := getattr(module, name, None):
            wrap(loader, "from_pretrained", load_model)
            wrap(loader, "get_peft_model", check_options)
    imported = getattr(sys.modules.get("trl"), "__dict__", {})  # getattr would import a trainer, whose packages may be missing
    for name in imported.keys() & {"SFTTrainer", "DPOTrainer", "GRPOTrainer"}:  # Unsloth has generated them from TRL's source
        wrap(imported[name], "__init__", trainers.construct)
