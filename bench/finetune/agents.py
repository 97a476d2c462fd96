"""Compares the time of a GRPO step with tool calls in gofsdp and TRL. README.md describes the method."""

import argparse
import json
import os
import shutil
import sys
from pathlib import Path
from statistics import mean

import agents_task
import banking77
from banking77 import Record
from grpo import Benchmark, describe_software, example, without_evaluation
from harness import MODEL, ROOT
from quality import digest, with_training
from transformers.utils import get_json_schema

CALLS = "tools/call_frequency"
TEMPERATURE = 0.5  # at which the warm start's turns rarely go astray
MAX_PROMPT_LENGTH, MAX_COMPLETION_LENGTH = 128, 576
EPISODES_PER_SEQUENCE = 2  # longer sequences take more memory, and are slower on a CPU


def warm_start(benchmark: Benchmark) -> Path:
    """Returns a model that calls the tool in every turn, so that both trainers sample for real and do equal work."""
    chats = agents_task.chats(get_json_schema(agents_task.read_page))
    train = {"lora": {"rank": 16, "alpha": 32}, "steps": 14, "batch": 1, "lr": 2e-3, "warmup": 2, "eval_first": False}
    run: Path = benchmark.work / f"warm-{digest([chats, train])}"
    if not (run / "model").exists():
        shutil.rmtree(run, ignore_errors=True)
        path, template = banking77.write(run.with_suffix(".jsonl"), chats), ROOT / "examples/tools/template.jinja"
        data = {"path": [str(path)], "chat_template": str(template), "sequence_length": 640, "holdout": 0, "share_prefixes": False}
        benchmark.train_timed(run, {"model": MODEL, "data": data, "train": train})
    return run / "model"


def measure(args: argparse.Namespace) -> Record:
    benchmark, code = Benchmark(args), "bench/finetune/agents_task.py:"
    shared = {"temperature": TEMPERATURE, "max_tool_calling_iterations": args.turns - 1}
    grpo = shared | {
        "rewards": [code + "position"],
        "tools": [code + "read_page"],
        "prompts_per_step": args.prompts,
        "num_generations": args.generations,
        "max_prompt_length": MAX_PROMPT_LENGTH,
        "max_completion_length": MAX_COMPLETION_LENGTH,
    }
    config = with_training(without_evaluation(example()), grpo=grpo) | {"model": str(warm_start(benchmark))}
    config["data"]["sequence_length"] = MAX_PROMPT_LENGTH + EPISODES_PER_SEQUENCE * MAX_COMPLETION_LENGTH
    options = shared | {"per_device_train_batch_size": args.micro_batch or args.prompts * args.generations} | args.trl
    result: Record = benchmark.alternate_steps(config, agents_task.rows(), options, args.compile, (CALLS,))
    result["summary"]["calls"] = {name: mean(steps[CALLS]) for name, steps in result["steps"].items()}
    del result["summary"]["prompt_tokens"]  # it lacks the tool's schema
    return result


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--rounds", type=int, default=5, help="each has one step of each trainer")
    add("--prompts", type=int, default=1, help="per step")
    add("--generations", type=int, default=8, help="episodes per prompt")
    add("--turns", type=int, choices=range(2, agents_task.TURNS + 1), default=agents_task.TURNS, help="per episode")
    add("--threads", type=int, default=os.cpu_count(), help="of each trainer")
    add("--micro-batch", type=int, default=0, help="of TRL, in episodes; 0 is the whole step")
    add("--compile", action="store_true", help="run TRL's training pass under torch.compile")
    add("--trl", type=json.loads, default={}, metavar="JSON", help="arguments of GRPOConfig to override")
    add("--gofsdp", type=Path, default=ROOT / "bin/gofsdp", help="the binary to measure")
    add("--out", type=Path, default=ROOT / "bench/finetune/results/agents.json", help="the result")
    add("--work", type=Path, default=ROOT / ".cache/agents", help="keeps the warm start")
    parser.set_defaults(jobs=1)
    return parser.parse_args()


def main() -> None:
    args = parse_arguments()
    result = describe_software(args.gofsdp) | measure(args)
    args.out.write_text(json.dumps(result, indent=1) + "\n")
    print(f"{json.dumps(result['summary'])}\nwrote {args.out}")
    if min(result["summary"]["calls"].values()) < 0.9 * (args.turns - 1):
        sys.exit(
            "Too many episodes ended early, so the trainers did not do equal work. Train the warm start for more steps."
        )


if __name__ == "__main__":
    main()
