"""One FSDP2 rank of the network benchmark: python network.py RANK.

It answers each JSON request on stdin with one line on stdout, as the gofsdp
rank in ../networkrank_linux_test.go does.
"""

import gc
import json
import os
import sys
from itertools import pairwise
from typing import Any

import fsdp2
import ranks
import torch
import torch.distributed as dist
import transformers
import tuned
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard

WORLD = 2
CPU = torch.device("cpu")
DTYPES = {"f32": torch.float32, "bf16": torch.bfloat16}


def build(task: dict[str, Any]) -> Any:
    """Return the compiled model, configured for the least exposed communication."""
    config = transformers.AutoConfig.from_pretrained(task["start"])
    with torch.device("meta"):
        model = transformers.AutoModelForCausalLM.from_config(config, attn_implementation="sdpa", dtype=torch.float32)
    if task["layout"] == "replicated":
        mesh = init_device_mesh("cpu", (WORLD, 1), mesh_dim_names=("replicate", "shard"))
    else:
        mesh = init_device_mesh("cpu", (WORLD,))
    policy = MixedPrecisionPolicy(param_dtype=DTYPES[task["precision"]], reduce_dtype=DTYPES[task["reduce"]])
    blocks = list(model.model.layers)
    for block in blocks:
        block.forward = torch.compile(block.forward, fullgraph=True, dynamic=False)
    for module in [*blocks, model]:
        fully_shard(module, mesh=mesh, mp_policy=policy, reshard_after_forward=False)
    for module, following in pairwise([model, *blocks]):
        module.set_modules_to_forward_prefetch([following])
    # CPUs have no streams, so only an asynchronous all-gather overlaps with compute.
    model._set_unshard_async_op(True)
    model.to_empty(device=CPU)
    fsdp2.load(model, task["start"], CPU)
    return model.train()


class Trainer:
    def __init__(self, task: dict[str, Any], rank: int) -> None:
        self.model = build(task)
        self.loss = torch.compile(fsdp2.cross_entropy, fullgraph=True, dynamic=False)
        self.optimizer = fsdp2.adamw(self.model, task["optimizer"])
        self.clip = task["optimizer"]["clip"]
        self.rows = fsdp2.Rows(task, {"ranks": WORLD, "micro_batches": task["micro_batches"]}, rank, CPU)
        self.steps = 0

    def step(self) -> float:
        """Run one optimizer step and return this rank's mean loss."""
        graphs, count, total = fsdp2.compilations(), self.rows.micro_batches, 0.0
        for index in range(count):
            last = index == count - 1
            self.model.set_requires_gradient_sync(last)
            self.model.set_reshard_after_backward(last)
            self.model.set_is_last_backward(last)
            ids, targets = self.rows.of(self.steps, index)
            loss = self.loss(self.model(input_ids=ids, use_cache=False).logits, targets) / count
            loss.backward()
            total += loss.item()
        torch.nn.utils.clip_grad_norm_(self.model.parameters(), self.clip)
        self.optimizer.step()
        self.optimizer.zero_grad(set_to_none=True)
        if self.steps > 0 and fsdp2.compilations() != graphs:
            raise RuntimeError("torch.compile recompiled after the warmup step")
        self.steps += 1
        return total


def main() -> None:
    if os.environ.get("GLIBC_TUNABLES") != tuned.KEEP:
        # These settings take effect when a process starts.
        fsdp2.prepare_compiler()
        tuned.tune(keep=True)
        os.environ.update(OMP_NUM_THREADS="1", MKL_NUM_THREADS="1", GLOO_SOCKET_IFNAME="eth0")
        os.execv(sys.executable, [sys.executable, *sys.argv])
    replies = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # gloo logs to stdout
    rank = int(sys.argv[1])
    ranks.bind(rank, WORLD, 1)
    transformers.logging.set_verbosity_error()
    dist.init_process_group("gloo", init_method="file:///shared/rendezvous", rank=rank, world_size=WORLD)
    trainer = None
    for line in sys.stdin:
        reply = {}
        if task := json.loads(line).get("task"):
            trainer = None
            gc.collect()
            trainer = Trainer(task, rank)
        else:
            assert trainer is not None
            reply["loss"] = trainer.step()
        print(json.dumps(reply), file=replies, flush=True)
    ranks.leave()


if __name__ == "__main__":
    main()
