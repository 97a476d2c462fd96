"""TRL's GRPOTrainer as the reference for gofsdp's GRPO. internal/train/grpo_trl_test.go runs it.

    replay.py DIR
        Train each DIR/CASE/case.json on the completions that it lists. Write each rollout's prompt tokens and
        advantages, each step's metrics, one step's gradients and the final weights to DIR/CASE/result.json.
        In a case with tools, a completion is a list of turns, and the result also has the episodes' tokens and masks.
"""

import json
import logging
import os
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import datasets
import torch
import transformers
from trl import GRPOConfig, GRPOTrainer
from trl.chat_template_utils import qwen3_template
from trl.trainer import grpo_trainer

sys.path.append(str(Path(__file__).parents[1] / "dpo"))
from reference import FirstGradients, load, trainable, tune_for_tiny_models


class StepGradients(FirstGradients):
    def __init__(self, step: int) -> None:
        super().__init__()
        self.step = step

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if state.global_step == self.step:
            super().on_pre_optimizer_step(args, state, control, **kwargs)


class ReplayTrainer(GRPOTrainer):
    """Replaces only the sampling. Tokenization, rewards, advantages, loss and metrics are TRL's."""

    def __init__(self, completions: list[list[list[int]]], **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.replayed = iter(completions)
        self.recorded: dict[str, list[Any]] = {"Prompts": [], "Advantages": []}

    def _generate_single_turn(self, prompt_ids: list[list[int]], *args: Any, **kwargs: Any) -> Any:
        self.recorded["Prompts"].append(prompt_ids)
        return next(self.replayed), None, None

    def _generate_and_score_completions(self, inputs: Any) -> Any:
        batch = super()._generate_and_score_completions(inputs)
        self.recorded["Advantages"].append(batch["advantages"].tolist())
        return batch


class EpisodeReplayTrainer(ReplayTrainer):
    """Replays scripted turns. Parsing them, the calls, the results' tokens and the limits are TRL's too."""

    def _generate(self, prompts: Any) -> Any:
        self.remaining: list[tuple[list[int], Iterator[list[int]]]] = []  # each episode's start, and its later turns
        result = super()._generate(prompts)
        episodes = [{"IDs": ids, "Mask": mask} for ids, mask in zip(result[1], result[2], strict=True)]
        self.recorded.setdefault("Episodes", []).append(episodes)
        return result

    def _generate_single_turn(self, prompt_ids: list[list[int]], *args: Any, **kwargs: Any) -> Any:
        if self.remaining:
            later = [next(turns) for ids in prompt_ids for start, turns in self.remaining if ids[: len(start)] == start]
            return later, None, None
        scripts = super()._generate_single_turn(prompt_ids)[0]
        self.remaining = [(ids + turns[0], iter(turns[1:])) for ids, turns in zip(prompt_ids, scripts, strict=True)]
        return [turns[0] for turns in scripts], None, None


class TokenAdvantagesTrainer(ReplayTrainer):
    """Gives TRL's loss the results of advantages.py:by_token, from its own log-probabilities and entropies."""

    def token_statistics(self, batch: Any) -> Any:
        ids, mask = (torch.cat([batch["prompt_" + part], batch["completion_" + part]], 1) for part in ("ids", "mask"))
        length = batch["completion_ids"].size(1)
        return self._get_per_token_logps_and_entropies(self.model, ids, mask, length, compute_entropy=True)[:2]

    def _generate_and_score_completions(self, inputs: Any) -> Any:
        batch = super()._generate_and_score_completions(inputs)
        with torch.no_grad():
            logprobs, entropies = self.token_statistics(batch)
        mask = batch["completion_mask"]
        batch["index"] = torch.arange(len(mask))  # TRL sorts a step's completions by length
        batch["built_in"] = batch["advantages"]
        batch["advantages"] = self.token_advantages(batch, logprobs, entropies) * mask
        self.recorded["Advantages"][-1] = (batch["advantages"].sum(1) / mask.sum(1).clamp(min=1)).tolist()
        return batch

    def token_advantages(self, batch: Any, logprobs: Any, entropies: Any) -> Any:
        return batch["built_in"][:, None] * torch.sin(logprobs + entropies)

    def _compute_loss(self, model: Any, inputs: Any) -> Any:
        trimmed = inputs["advantages"][:, : inputs["completion_ids"].size(1)]
        return super()._compute_loss(model, inputs | {"advantages": trimmed})


class GroupLossTrainer(TokenAdvantagesTrainer):
    """Differentiates a loss on each group's log-probabilities, for which advantages.py:listwise stands."""

    def group_loss(self, batch: Any, logprobs: Any) -> Any:
        mask, groups = batch["completion_mask"], batch["index"].argsort().view(-1, self.num_generations)
        means = (logprobs * mask).sum(1) / mask.sum(1)
        return -(means[groups].softmax(1) * batch["built_in"][groups]).sum()

    def token_advantages(self, batch: Any, logprobs: Any, entropies: Any) -> Any:
        return -torch.func.grad(lambda x: self.group_loss(batch, x))(logprobs)

    def _compute_loss(self, model: Any, inputs: Any) -> Any:
        """Reports TRL's loss, with the gradient of group_loss."""
        loss = self.group_loss(inputs, self.token_statistics(inputs)[0]) / inputs["completion_mask"].sum()
        return super()._compute_loss(model, inputs).detach() + loss - loss.detach()


def definition(spec: str) -> Any:
    file, _, name = spec.rpartition(":")
    return runpy.run_path(file)[name]


def replay(directory: Path) -> None:
    case = json.loads((directory / "case.json").read_text())
    grpo, adam, completions = case["GRPO"], case["Optimizer"], case["Completions"]
    updates, compared = grpo["UpdatesPerRollout"], StepGradients(case["GradientStep"])
    passes = grpo["NumIterations"] or 1
    iterations, tools = grpo["MaxToolCallingIterations"], [definition(spec) for spec in grpo["Tools"] or []]
    tokenizer = transformers.AutoTokenizer.from_pretrained(case["Model"])
    if tools:  # TRL does not know the test's chat template, whose calls are Qwen3's
        tokenizer.response_template = qwen3_template | {"start_anchor": "<|im_start|>a"}
    args = GRPOConfig(
        output_dir=str(directory), use_cpu=True, bf16=False, activation_checkpointing=False, report_to=[],
        save_strategy="no", disable_tqdm=True, logging_steps=1, shuffle_dataset=False,
        max_steps=len(completions) * updates * passes, per_device_train_batch_size=len(completions[0]) // updates,
        num_iterations=passes, use_bias_correction_kl=grpo["KLEstimator"] != "k3",
        steps_per_generation=updates, epsilon=grpo["Epsilon"], epsilon_high=grpo["EpsilonHigh"] or None,
        loss_type=grpo["LossType"] or "dapo", importance_sampling_level=grpo["ImportanceSamplingLevel"] or "token",
        top_p=grpo["TopP"] or 1.0, mask_truncated_completions=grpo["MaskTruncatedCompletions"],
        num_generations=grpo["NumGenerations"], max_completion_length=grpo["MaxCompletionLength"],
        temperature=grpo["Temperature"], scale_rewards=grpo["ScaleRewards"], reward_weights=grpo["RewardWeights"],
        beta=grpo["Beta"], max_tool_calling_iterations=iterations if iterations >= 0 else None,
        learning_rate=case["LR"], lr_scheduler_type="constant", max_grad_norm=case["Clip"], optim="adamw_torch",
        adam_beta1=adam["Beta1"], adam_beta2=adam["Beta2"], adam_epsilon=adam["Eps"], weight_decay=adam["WeightDecay"],
    )  # fmt: skip
    # TRL would load the reference of all weights by the "architectures" that the test models lack.
    vars(grpo_trainer)["create_model_from_path"] = lambda *_, **__: load(case, False)
    by_advantages = {"": ReplayTrainer, "by_token": TokenAdvantagesTrainer, "listwise": GroupLossTrainer}
    trainer = (EpisodeReplayTrainer if tools else by_advantages[grpo["Advantages"].rpartition(":")[2]])(
        completions,
        model=load(case, True),
        reward_funcs=[definition(spec) for spec in grpo["Rewards"]],
        tools=tools,
        environment_factory=definition(grpo["EnvironmentFactory"]) if grpo["EnvironmentFactory"] else None,
        args=args,
        train_dataset=datasets.Dataset.from_list(case["Rows"]),
        processing_class=tokenizer,
        callbacks=[compared],
    )
    trainer.remove_callback(transformers.PrinterCallback)
    trainer.train()
    steps = (step for step in trainer.state.log_history if "grad_norm" in step)
    result = {
        "Steps": [{name: value for name, value in step.items() if value is not None} for step in steps],
        "Gradients": compared.gradients,
        "Weights": {name: p.flatten().tolist() for name, p in trainable(trainer.model).items()},
    }
    (directory / "result.json").write_text(json.dumps(result | trainer.recorded))


if __name__ == "__main__":
    tune_for_tiny_models()
    os.environ["TRL_EXPERIMENTAL_SILENCE"] = "1"  # environments are experimental
    # TRL deals a rollout's completions to its steps at random, and gofsdp in order.
    vars(grpo_trainer)["shuffle_sequence_dict"] = lambda batch: batch
    logging.getLogger("trl").setLevel(logging.ERROR)  # it warns of every step with an unscored completion
    for path in sorted(Path(sys.argv[1]).glob("*/case.json")):
        replay(path.parent)
