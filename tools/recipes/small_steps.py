"""Prints the loss and the gradient norm of the first steps of mlx_lm lora or of verl's SFT, as JSON.

Usage: small_steps.py mlx|verl ARGUMENTS

The tokens that every import names as a difference are masked: the line break after a reply, and MLX's padding token.
"""

import importlib
import importlib.util
import json
import sys
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import MagicMock

END_OF_TURN = 259  # of the tiny models
UNUSED_BY_VERL = (
    "verl.models.transformers.qwen2_vl verl.utils.dataset.vision_utils verl.utils.metric tensordict tensordict.tensorclass"
).split()
steps: list[dict[str, float]] = []


def mlx(arguments: list[str]) -> None:
    import mlx.core as mx
    import mlx.optimizers
    from mlx_lm import lora
    from mlx_lm.tuner import trainer

    untrained = mx.array([0, 2 if "--mask-prompt" in arguments else 1])
    losses, update = [], mlx.optimizers.Optimizer.update

    def loss(model: Any, batch: Any, lengths: Any) -> Any:
        losses.append(trainer.default_loss(model, batch, lengths - untrained))
        return losses[-1]

    def record(optimizer: Any, model: Any, gradients: Any) -> None:
        norm = mlx.optimizers.clip_grad_norm(gradients, 1)[1]
        steps.append({"loss": sum(value.item() for value, _ in losses) / len(losses), "norm": norm.item()})
        losses.clear()
        update(optimizer, model, gradients)

    def train(model: Any, **options: Any) -> None:
        model.set_dtype(mx.float32)
        trainer.train(model, loss=loss, **options)

    mx.disable_compile()
    mlx.optimizers.Optimizer.update = record
    lora.train = train
    sys.argv[1:] = arguments
    lora.main()


def verl(arguments: list[str]) -> None:
    """verl's engine needs a GPU. So this takes its config and its dataset, and a mean over tokens as in its sft_loss."""
    import torch
    import transformers
    from hydra import compose, initialize_config_dir

    spec = importlib.util.find_spec("verl")
    assert spec and spec.origin
    root = Path(spec.origin).parent
    for name in ("verl", "verl.utils", "verl.utils.dataset", "verl.utils.tokenizer"):  # their own code imports Ray
        sys.modules[name] = ModuleType(name)
        vars(sys.modules[name]).update(__path__=[str(root.parent / name.replace(".", "/"))], hf_tokenizer=None)
    for name in UNUSED_BY_VERL:
        sys.modules[name] = MagicMock()
    with initialize_config_dir(str(root / "trainer/config"), version_base=None):
        config = compose("sft_trainer_engine", arguments)
    tokenizer = transformers.AutoTokenizer.from_pretrained(config.model.path)
    model = transformers.AutoModelForCausalLM.from_pretrained(config.model.path, dtype="float32")
    module = importlib.import_module("verl.utils.dataset.multiturn_sft_dataset")
    dataset, losses = module.MultiTurnSFTDataset(config.data.train_files, tokenizer, config.data), []
    for row in (dataset[i] for i in range(config.data.train_batch_size)):
        ids = row["input_ids"]
        is_trained = row["loss_mask"][1:].bool() & (ids[:-1] != END_OF_TURN)
        losses.append(torch.nn.functional.cross_entropy(model(ids[None]).logits[0, :-1], ids[1:], reduction="none")[is_trained])
    loss = torch.cat(losses).mean()
    loss.backward()
    steps.append({"loss": loss.item(), "norm": torch.nn.utils.clip_grad_norm_(model.parameters(), 1).item()})


if __name__ == "__main__":
    {"mlx": mlx, "verl": verl}[sys.argv[1]](sys.argv[2:])
    print("\n" + json.dumps(steps))
