"""TRL's GRPOTrainer as the reference for gofsdp's GRPO. train/grpo_trl_test.go runs it.

    replay.py DIR
        Train each DIR/CASE/case.json on the completions that it lists. Write each rollout's prompt tokens and
        advantages, each step's metrics, one step's gradients and the final weights to DIR/CASE/result.json.
"""

import json
import logging
import sys
from pathlib import Path
from typing import Any

import datasets
import rewards
import torch
import transformers
from trl import GRPOConfig, GRPOTrainer
from trl.trainer import grpo_trainer

sys.path.append(str(Path(__file__).parents[1] / "dpo"))
from reference import FirstGradients, load, trainable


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


def replay(directory: Path) -> None:
    case = json.loads((directory / "case.json").read_text())
    grpo, adam, completions = case["GRPO"], case["Optimizer"], case["Completions"]
    updates, compared = grpo["UpdatesPerRollout"], StepGradients(case["GradientStep"])
    args = GRPOConfig(
        output_dir=str(directory), use_cpu=True, bf16=False, activation_checkpointing=False, report_to=[],
        save_strategy="no", disable_tqdm=True, logging_steps=1, shuffle_dataset=False,
        max_steps=len(completions) * updates, per_device_train_batch_size=len(completions[0]) // updates,
        steps_per_generation=updates, epsilon=grpo["Epsilon"], epsilon_high=grpo["EpsilonHigh"] or None,
        mask_truncated_completions=grpo["MaskTruncatedCompletions"],
        num_generations=grpo["NumGenerations"], max_completion_length=grpo["MaxCompletionLength"],
        temperature=grpo["Temperature"], scale_rewards=grpo["ScaleRewards"], reward_weights=grpo["RewardWeights"],
        learning_rate=case["LR"], lr_scheduler_type="constant", max_grad_norm=case["Clip"], optim="adamw_torch",
        adam_beta1=adam["Beta1"], adam_beta2=adam["Beta2"], adam_epsilon=adam["Eps"], weight_decay=adam["WeightDecay"],
    )  # fmt: skip
    trainer = ReplayTrainer(
        completions,
        model=load(case, True),
        reward_funcs=[rewards.checksum, rewards.brevity],
        args=args,
        train_dataset=datasets.Dataset.from_list(case["Rows"]),
        processing_class=transformers.AutoTokenizer.from_pretrained(case["Model"]),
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
    torch.set_num_threads(1)
    # TRL deals a rollout's completions to its steps at random, and gofsdp in order.
    vars(grpo_trainer)["shuffle_sequence_dict"] = lambda batch: batch
    logging.getLogger("trl").setLevel(logging.ERROR)  # it warns of every step with an unscored completion
    for path in sorted(Path(sys.argv[1]).glob("*/case.json")):
        replay(path.parent)
