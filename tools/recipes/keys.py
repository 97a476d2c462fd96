"""Prints the keys and defaults of an installed trainer, as JSON. See README.md."""

import dataclasses
import enum
import importlib.util
import json
import sys
from pathlib import Path
from typing import Any

Defaults = dict[str, Any]


def of_dataclasses(*classes: Any) -> Defaults:
    defaults: Defaults = {}
    for cls in classes:
        for field in dataclasses.fields(cls):
            value = field.default_factory() if field.default_factory is not dataclasses.MISSING else field.default
            if field.init and not field.name.startswith("_"):
                defaults[field.name] = value.value if isinstance(value, enum.Enum) else value
    return defaults


def flatten(tree: Defaults, prefix: str = "") -> Defaults:
    defaults: Defaults = {}
    for name, value in tree.items():
        if isinstance(value, dict) and value:
            defaults |= flatten(value, f"{prefix}{name}.")
        elif name != "_target_":
            defaults[prefix + name] = value
    return defaults


def llamafactory() -> dict[str, Defaults]:
    from llamafactory.hparams.parser import _TRAIN_ARGS

    return {"llamafactory": of_dataclasses(*_TRAIN_ARGS)}


def swift() -> dict[str, Defaults]:
    from swift.arguments import RLHFArguments, SftArguments

    return {"swift sft": of_dataclasses(SftArguments), "swift rlhf": of_dataclasses(RLHFArguments)}


def trl() -> dict[str, Defaults]:
    commands = {name: importlib.import_module("trl.scripts." + name) for name in ("sft", "dpo", "grpo")}
    return {"trl " + name: of_dataclasses(*script.make_parser().dataclass_types) for name, script in commands.items()}


def verl(config: str = "ppo_trainer", command: str = "verl") -> dict[str, Defaults]:
    """Hydra composes the config without importing verl, which needs a GPU stack."""
    from hydra import compose, initialize_config_dir
    from omegaconf import OmegaConf

    spec = importlib.util.find_spec("verl")
    assert spec and spec.origin
    with initialize_config_dir(str(Path(spec.origin).parent / "trainer/config"), version_base=None):
        tree: Any = OmegaConf.to_container(compose(config))
    return {command: flatten(tree)}


def verlsft() -> dict[str, Defaults]:
    return verl("sft_trainer_engine", "verl sft")


def mlx() -> dict[str, Defaults]:
    from mlx_lm.lora import CONFIG_DEFAULTS

    return {"mlx sft": flatten(CONFIG_DEFAULTS)}


def easyr1() -> dict[str, Defaults]:
    """EasyR1 has no package. The second argument is a folder with its config modules."""
    from types import ModuleType

    root = Path(sys.argv[2])
    for folder in (root / "verl").glob("**/"):
        package = ModuleType(".".join(folder.relative_to(root).parts))
        package.__path__ = [str(folder)]
        sys.modules[package.__name__] = package
    helpers: Any = sys.modules.setdefault("verl.utils.py_functional", ModuleType("py_functional"))
    helpers.get_abs_path = None
    for part in ("actor", "critic", "reward", "rollout"):
        names = vars(importlib.import_module(f"verl.workers.{part}.config"))
        vars(sys.modules[f"verl.workers.{part}"]).update({k: v for k, v in names.items() if k.endswith("Config")})

    def tree(cls: Any) -> Defaults:
        return {k: tree(type(v)) if dataclasses.is_dataclass(v) else v for k, v in of_dataclasses(cls).items()}

    return {"easyr1": flatten(tree(importlib.import_module("verl.trainer.config").PPOConfig))}


if __name__ == "__main__":
    trainers = {f.__name__: f for f in (llamafactory, swift, trl, verl, verlsft, mlx, easyr1)}
    print(json.dumps(trainers[sys.argv[1]](), default=str))
