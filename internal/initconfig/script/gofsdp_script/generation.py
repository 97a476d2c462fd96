"""Lets GRPO's training step reach generate, and records the prompts and the keywords that arrive there."""

from __future__ import annotations

import copy
import itertools
from typing import Any, NoReturn

from . import inspection, loop, models, origin, session
from .patching import replaced

PROMPTS = 8  # the first rows, whose tokens are compared
# The keywords that hold the prompts, or that do not change what is sampled.
HARMLESS = frozenset(
    "input_ids attention_mask pixel_values image_grid_thw mm_token_type_ids token_type_ids generation_config use_cache "
    "disable_compile synced_gpus pad_token_id use_model_defaults cache_implementation compile_config logits_to_keep "
    "num_logits_to_keep".split()
)


class Reached(BaseException):
    """Its argument is the keywords of generate."""


def reach(_: Any, inputs: Any = None, *args: Any, **options: Any) -> NoReturn:
    raise Reached(options if inputs is None else options | {"input_ids": inputs})


def check_code(trainer: Any) -> None:
    base = inspection.base_of(trainer.model)
    for model in (trainer.model, base):
        for name, function in inspection.replaced_methods(model):
            if name == "generate":
                session.refuse("generate", "the script replaces the model's generate", origin.place_of(function))


def observe(trainer: Any) -> dict[str, Any]:
    """Returns script.Generation."""
    check_code(trainer)
    prompts = []
    for item in itertools.islice(trainer.train_dataset, PROMPTS):
        group = [copy.deepcopy(item) for _ in range(trainer.num_generations)]
        try:
            with replaced(models, answer=reach), loop.quiet():
                trainer.training_step(trainer.model, group, None)
            return {"failure": "the training step did not call generate"}
        except Reached as reached:
            options = reached.args[0]
        except Exception as error:
            return {"failure": session.summary(error)}
        ids = options["input_ids"][0].tolist()
        mask = options["attention_mask"][0].tolist() if "attention_mask" in options else [1] * len(ids)
        prompts.append(list(itertools.compress(ids, mask)))
        for name in sorted(options.keys() - HARMLESS):
            if options[name] != getattr(options.get("generation_config"), name, None):
                text = f"it gets the keyword {name}, and the run samples only as GRPOConfig says"
                session.refuse("generate", text, trainer.gofsdp_place)
    image_token = getattr(trainer.model.config, "image_token_id", None)
    return {"prompts": [[-1 if token == image_token else token for token in ids] for ids in prompts]}
