"""TRL's DPO, CPO and ORPO trainers as the reference for gofsdp's DPO. The tests in internal/train/trl_test.go run it.

    reference.py record DIR
        Train each DIR/CASE/case.json on all its pairs in every step. Write the metrics of the steps,
        the first gradients and the final weights to DIR/CASE/result.json.
    reference.py reply MODEL MESSAGE...
        Print, as JSON, the greedy replies of a model, with their special tokens.
"""

import gc
import json
import os
import sys
import tempfile
from pathlib import Path
from typing import Any

import datasets
import torch
import transformers
from peft import PeftModel
from transformers import AutoModelForCausalLM, AutoTokenizer, TrainerCallback
from trl import DPOConfig, DPOTrainer
from trl.trainer import utils


class TokenizedTrainer(DPOTrainer):
    """Takes token ids. gofsdp does not train on the newline that a chat template prints after the end token."""

    def _prepare_dataset(self, dataset: Any, *args: Any, **kwargs: Any) -> Any:
        return dataset


def trainable(model: Any) -> dict[str, Any]:
    """Returns the trainable parameters under the names that gofsdp uses."""
    named = ((name, p) for name, p in model.named_parameters() if p.requires_grad)
    return {name.removeprefix("base_model.model.").replace(".default", ""): p for name, p in named}


class FirstGradients(TrainerCallback):
    def __init__(self) -> None:
        self.gradients: dict[str, list[float]] = {}

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if not self.gradients:
            self.gradients = {name: p.grad.flatten().tolist() for name, p in trainable(kwargs["model"]).items()}


def load(case: dict[str, Any], is_trainable: bool) -> Any:
    model = AutoModelForCausalLM.from_pretrained(case["Model"], dtype=torch.float32, attn_implementation="eager")
    return PeftModel.from_pretrained(model, case["Adapter"], is_trainable=is_trainable) if case["Adapter"] else model


def with_reference(case: dict[str, Any], options: dict[str, Any], tokenizer: Any) -> Any:
    losses = {case["LossType"] or "sigmoid": 1.0} | ({"sft": case["SFTWeight"]} if case["SFTWeight"] else {})
    return TokenizedTrainer(
        model=load(case, True),
        ref_model=None if case["Adapter"] else load(case, False),
        args=DPOConfig(loss_type=list(losses), loss_weights=list(losses.values()), **options),
        train_dataset=datasets.Dataset.from_list(case["Pairs"]),
        processing_class=tokenizer,
    )


def without_reference(case: dict[str, Any], options: dict[str, Any], tokenizer: Any) -> Any:
    """Returns TRL's trainer for SimPO or ORPO, which tokenizes the plain rows itself."""
    from trl.experimental import cpo, orpo

    class AnswerORPOTrainer(orpo.ORPOTrainer):
        """Has the supervised term of ORPO's paper. TRL's is a mean over the batch's tokens, with those of the prompts."""

        def concatenated_forward(self, *args: Any, **kwargs: Any) -> Any:
            outputs = super().concatenated_forward(*args, **kwargs)
            return *outputs[:4], -outputs[0].mean()

    common = {"model": load(case, True), "train_dataset": read_rows(case), "processing_class": tokenizer}
    options = options | {"remove_unused_columns": False}
    if case["LossType"] == "simpo":
        args = cpo.CPOConfig(loss_type="simpo", simpo_gamma=case["Gamma"], cpo_alpha=case["SFTWeight"], **options)
        return cpo.CPOTrainer(args=args, **common)
    trainer = orpo.ORPOTrainer if case["EqualTargets"] else AnswerORPOTrainer
    return trainer(args=orpo.ORPOConfig(**options), **common)


def read_rows(case: dict[str, Any]) -> Any:
    return datasets.Dataset.from_list([json.loads(line) for line in Path(case["Rows"]).read_text().splitlines()])


def record(directory: Path) -> None:
    case = json.loads((directory / "case.json").read_text())
    adam, first = case["Optimizer"], FirstGradients()
    has_reference = case["LossType"] not in ("simpo", "orpo")
    tokenizer: Any = AutoTokenizer.from_pretrained(case["Model"])
    tokenizer.pad_token = tokenizer.pad_token or tokenizer.eos_token
    with tempfile.TemporaryDirectory() as scratch:
        options = {
            "output_dir": scratch, "use_cpu": True, "bf16": False, "activation_checkpointing": False, "report_to": [],
            "save_strategy": "no", "disable_tqdm": True, "logging_steps": 1, "max_steps": case["Steps"],
            "per_device_train_batch_size": len(case["Pairs"]), "beta": case["Beta"],
            "learning_rate": case["LR"], "lr_scheduler_type": "constant", "max_grad_norm": case["Clip"], "optim": "adamw_torch",
            "adam_beta1": adam["Beta1"], "adam_beta2": adam["Beta2"], "adam_epsilon": adam["Eps"], "weight_decay": adam["WeightDecay"],
        }  # fmt: skip
        trainer = (with_reference if has_reference else without_reference)(case, options, tokenizer)
        trainer.add_callback(first)
        trainer.remove_callback(transformers.PrinterCallback)
        trainer.train()
    result = {
        "Steps": [step for step in trainer.state.log_history if "rewards/margins" in step],
        "Gradients": first.gradients,
        "Weights": {name: p.flatten().tolist() for name, p in trainable(trainer.model).items()},
    }
    if has_reference:  # TRL's own reading of the rows, to compare the token ids
        tokenized = DPOTrainer._prepare_dataset(trainer, read_rows(case), tokenizer, trainer.args, "train")
        result["Pairs"] = tokenized.select_columns(["prompt_ids", "chosen_ids", "rejected_ids"]).to_list()
    (directory / "result.json").write_text(json.dumps(result))


def reply(directory: str, messages: list[str]) -> list[str]:
    tokenizer: Any = AutoTokenizer.from_pretrained(directory)
    model: Any = AutoModelForCausalLM.from_pretrained(directory, dtype=torch.float32)
    replies = []
    for message in messages:
        chat = [{"role": "user", "content": message}]
        inputs = tokenizer.apply_chat_template(chat, add_generation_prompt=True, return_tensors="pt", return_dict=True)
        output = model.generate(**inputs, do_sample=False, max_new_tokens=24)
        replies.append(tokenizer.decode(output[0, inputs["input_ids"].shape[1] :]))
    return replies


def tune_for_tiny_models() -> None:
    """Removes overheads that exceed the cost of training, without changing a result."""
    torch.set_num_threads(1)
    vars(utils)["_CHUNKED_LOGPROB_CHUNK_SIZE"] = 1024  # the width of a buffer for logits; it still holds the whole vocabulary
    gc.freeze()  # every trainer starts with a collection, which would visit all modules


def main() -> None:
    tune_for_tiny_models()
    torch.manual_seed(0)
    os.environ["TRL_EXPERIMENTAL_SILENCE"] = "1"
    datasets.disable_progress_bars()
    command, path, *rest = sys.argv[1:]
    if command == "record":
        for case in sorted(Path(path).glob("*/case.json")):
            record(case.parent)
    else:
        print(json.dumps(reply(path, rest)))


if __name__ == "__main__":
    main()
