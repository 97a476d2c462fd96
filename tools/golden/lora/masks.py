"""gofsdp's dropout masks for PEFT's adapters, with train.seed 0; see device.Dropout and fsdp/unit_dropout.go."""

import zlib
from itertools import accumulate
from typing import Any

import numpy as np
import torch

# Adapters with the same input share a mask.
INPUTS = {"q": "attn.qkv", "k": "attn.qkv", "v": "attn.qkv", "o": "attn.out", "gate": "mlp.up", "up": "mlp.up", "down": "mlp.down"}


def splitmix(z: int) -> int:
    z = (z + 0x9E3779B97F4A7C15) % 2**64
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 % 2**64
    z = (z ^ z >> 27) * 0x94D049BB133111EB % 2**64
    return z ^ z >> 31


class FixedDropout(torch.nn.Module):
    def __init__(self, factors: torch.Tensor) -> None:
        super().__init__()
        self.factors = factors

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return x * self.factors


def set_masks(model: Any, ids: torch.Tensor, step: int, rate: float) -> None:
    """Replace the dropout of each adapter by gofsdp's mask for a batch. Steps count from 0."""
    root = splitmix(splitmix(0) + step)
    hashes = [list(accumulate(row, lambda prefix, token: splitmix(prefix + token), initial=root))[1:] for row in ids.tolist()]
    keys = np.array(hashes, dtype=np.uint64).astype(np.uint32)[..., None]
    for name in model.targeted_module_names:
        module = model.get_base_model().get_submodule(name)
        block, _, projection = name.removesuffix("_proj").rsplit(".", 2)
        seed = zlib.crc32(f"{block}.{INPUTS[projection]}".encode())
        h: Any = (keys ^ seed) + np.arange(module.in_features, dtype=np.uint32) * 0x9E3779B9
        h = (h ^ h >> 16) * 0x85EBCA6B
        h = (h ^ h >> 13) * 0xC2B2AE35
        module.lora_dropout["default"] = FixedDropout(torch.from_numpy(h >= int(rate * 2**32)) / (1 - rate))
