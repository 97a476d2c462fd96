"""The model and the optimizer step that the network benchmark's PyTorch trainers share."""

import json
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

import fsdp2
import torch
import torch.distributed as dist
import torch.nn.functional as F
import transformers
from safetensors.torch import load_file

WORLD = 2
CPU = torch.device("cpu")
DTYPES = {"f32": torch.float32, "bf16": torch.bfloat16}


def compute_dtype(task: dict[str, Any]) -> torch.dtype:
    """Return the dtype of GEMMs and activations. Without bf16 instructions, PyTorch is much faster in fp32."""
    native = {"avx512_bf16", "amx_bf16", "bf16"} & set(Path("/proc/cpuinfo").read_text().split())
    return DTYPES[task["precision"]] if native else torch.float32


class Linear(torch.nn.Linear):
    """A linear layer that computes in gemm_dtype, whatever its weights' dtype, with an optional LoRA adapter."""

    gemm_dtype: torch.dtype
    lora_scale = 0.0

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        dtype = self.gemm_dtype
        x = x.to(dtype)
        y = F.linear(x, self.weight.to(dtype), None if self.bias is None else self.bias.to(dtype))
        if self.lora_scale:
            y = y + F.linear(self.lora_scale * F.linear(x, self.lora_A.to(dtype)), self.lora_B.to(dtype))
        return y


def prepare(model: Any, task: dict[str, Any]) -> Any:
    """Set a loaded model's compute dtype, add the task's adapter, and compile the blocks."""
    dtype = compute_dtype(task)
    model.model.embed_tokens.register_forward_hook(lambda _module, _ids, hidden: hidden.to(dtype))
    for module in model.modules():
        if isinstance(module, torch.nn.Linear):
            module.__class__ = Linear  # in place, because FSDP2 refers to the module
            module.gemm_dtype = dtype
    if "adapter" in task:
        config = json.loads(Path(task["adapter"], "adapter_config.json").read_text())
        for key, values in load_file(Path(task["adapter"], "adapter_model.safetensors")).items():
            name, matrix, _ = key.removeprefix("base_model.model.").rsplit(".", 2)
            module = model.get_submodule(name)
            module.register_parameter(matrix, torch.nn.Parameter(values.clone()))
            module.lora_scale = config["lora_alpha"] / config["r"]
    for block in model.model.layers:
        block.forward = maybe_compile(block.forward, task)
    return model.train()


def maybe_compile(function: Any, task: dict[str, Any]) -> Any:
    return torch.compile(function, fullgraph=True, dynamic=False) if task["compile"] else function


def load_unsharded(task: dict[str, Any]) -> Any:
    """Return the prepared model, with fp32 master weights unless they are frozen."""
    frozen = "adapter" in task
    dtype = compute_dtype(task) if frozen else torch.float32
    model = transformers.AutoModelForCausalLM.from_pretrained(task["start"], attn_implementation="sdpa", dtype=dtype)
    return prepare(model.requires_grad_(not frozen), task)


class Trainer(ABC):
    """Runs AdamW on the parameters of module, which is this rank's part of the model."""

    def __init__(self, task: dict[str, Any], module: torch.nn.Module) -> None:
        self.task = task
        self.trainable = [p for p in module.parameters() if p.requires_grad]
        self.optimizer = fsdp2.adamw(module, task["optimizer"])
        self.loss = maybe_compile(fsdp2.cross_entropy, task)
        case = {"ranks": WORLD, "micro_batches": task["micro_batches"]}
        self.rows = [fsdp2.Rows(task, case, rank, CPU) for rank in range(WORLD)]
        self.steps = 0

    @abstractmethod
    def compute_gradients(self) -> float:
        """Compute, reduce and clip the gradients. The mean of the ranks' results is the step's loss."""

    def step(self) -> float:
        graphs = fsdp2.compilations()
        loss = self.compute_gradients()
        self.optimizer.step()
        self.optimizer.zero_grad(set_to_none=True)
        if self.steps > 0 and fsdp2.compilations() != graphs:
            raise RuntimeError("torch.compile recompiled after the warmup step")
        self.steps += 1
        return loss

    def all_reduce(self, gradients: list[torch.Tensor]) -> None:
        """Sum gradients over the ranks with one collective in the task's reduce dtype."""
        flat = torch.cat([g.flatten().to(DTYPES[self.task["reduce"]]) for g in gradients])
        dist.all_reduce(flat)
        for gradient, total in zip(gradients, flat.split([g.numel() for g in gradients]), strict=True):
            gradient.copy_(total.view_as(gradient))
