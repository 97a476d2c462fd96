"""The mixture-of-experts rows of compare.py: four blocks of Qwen3-30B-A3B at a quarter of its widths, with random weights.

As a script, it runs one PEFT step on the model in argv[1] and prints the process's peak memory.
"""

import subprocess
import sys
from pathlib import Path

import torch
import transformers
from banking77 import Record
from harness import LORA, LORA_ALPHA, LORA_RANK, UNSHARED, Harness, Job, compare_steps
from peer import Peer, lay_out, peak_memory
from qwen35 import MEMORY_LENGTH, TEXT_VOCABULARY, TOKENIZER, random_examples

CHOSEN = 8
# gofsdp's adapters: a token's experts share the rank, and the router has none.
TARGETS: Record = {
    "target_modules": ["q_proj", "k_proj", "v_proj", "o_proj"],
    "target_parameters": ["mlp.experts.gate_up_proj", "mlp.experts.down_proj"],
    "rank_pattern": {r"experts\..*": LORA_RANK // CHOSEN},
    "alpha_pattern": {r"experts\..*": LORA_ALPHA // CHOSEN},
}


def job(harness: Harness, length: int, lora: bool) -> Job:
    """Returns a job whose steps are one sequence of random tokens."""
    path: Path = harness.work / "experts"
    if not path.exists():
        config = transformers.AutoConfig.for_model(
            "qwen3_moe",
            vocab_size=TEXT_VOCABULARY,
            hidden_size=512,
            num_hidden_layers=4,
            num_attention_heads=8,
            num_key_value_heads=1,
            head_dim=128,
            num_experts=128,
            num_experts_per_tok=CHOSEN,
            moe_intermediate_size=192,
            norm_topk_prob=True,
        )
        torch.manual_seed(0)
        transformers.AutoModelForCausalLM.from_config(config, dtype=torch.float32).save_pretrained(path)
    shape: Job = {"model": path, "data.path": "random", "data.sequence_length": length, "train.batch": 1}
    return UNSHARED | shape | (LORA if lora else {})


def new_peer(directory: str, threads: int, lora: bool) -> Peer:
    peer = Peer(directory, threads, (LORA_RANK, LORA_ALPHA) if lora else None, tokenizer_dir=TOKENIZER, targets=TARGETS)
    peer.model.set_experts_implementation("grouped_mm")
    return peer


def speed(harness: Harness, length: int, lora: bool) -> Record:
    args, settings = harness.args, job(harness, length, lora)
    steps = args.steps or 3
    run = harness.time_steps(settings, steps)
    peer = new_peer(str(settings["model"]), run.record["threads"], lora)
    peer.configure(run.settings)
    batch = lay_out([random_examples(length, 1)])
    trial = peer.choose_compile(args.compile, batch)
    runs, theirs = harness.alternate(settings, run, lambda: peer.warm_step([batch]), steps)
    trained = run.record["model"].get("adapter_parameters") or run.record["model"]["parameters"]
    return {
        **compare_steps(runs, theirs),
        "trained_parameters": {"gofsdp": trained, "pytorch": sum(p.numel() for p in peer.parameters)},
        "job": {key: value for key, value in settings.items() if key != "model"},
        "pytorch": {"compiled": peer.compiled, "trial_seconds": trial},
    }


def memory(harness: Harness) -> Record:
    """Compares the peak RSS of one LoRA step, without activation checkpointing."""
    settings = job(harness, MEMORY_LENGTH, lora=True) | {"scaling.sharding.strategy": "no_shard", "train.recompute": "none"}
    run = harness.time_steps(settings, 0)
    command = [sys.executable, __file__, str(settings["model"]), str(run.record["threads"])]
    theirs = int(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.split()[-1])
    ours = run.record["figures"]["peak_memory_bytes"]
    return {"ratio": ours / theirs, "peak_memory_bytes": {"gofsdp": ours, "peft": theirs}}


def main() -> None:
    peer = new_peer(sys.argv[1], int(sys.argv[2]), lora=True)
    peer.settings = {"clip": 1.0}
    peer.step([lay_out([random_examples(MEMORY_LENGTH, 1)])])
    print(peak_memory())


if __name__ == "__main__":
    main()
