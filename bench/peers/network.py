"""One PyTorch rank of the network benchmark: python network.py RANK.

It answers each JSON request on stdin with one line on stdout, as the gofsdp
rank in ../networkrank_linux_test.go does.
"""

import gc
import json
import os
import sys
from datetime import timedelta
from itertools import pairwise
from typing import Any

import fsdp2
import network_model
import ranks
import torch
import torch.distributed as dist
import transformers
import tuned
from network_model import CPU, DTYPES, WORLD
from network_pipeline import SCHEDULES, PipelineTrainer
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard
from torch.distributed.fsdp._fully_shard._fsdp_collectives import DefaultAllGather

# Bounds every collective, send and receive. It includes the time for which the other rank compiles.
TIMEOUT = timedelta(minutes=5)


class Transfers(dist.Work):
    """Point-to-point transfers that FSDP2 waits for as for one collective."""

    def __init__(self, *pending: dist.Work) -> None:
        super().__init__()
        self.pending = list(pending)

    def wait(self, timeout: timedelta = TIMEOUT) -> bool:
        while self.pending:
            self.pending.pop().wait(timeout)
        return True


class DuplexAllGather(DefaultAllGather):
    """An in-place all-gather of two ranks that posts its receive first, to keep both directions of the link busy."""

    def __call__(
        self, output_tensor: torch.Tensor, input_tensor: torch.Tensor, group: dist.ProcessGroup, async_op: bool = False
    ) -> dist.Work:
        peer = 1 - dist.get_rank()
        work = Transfers(
            dist.irecv(output_tensor.chunk(WORLD)[peer], peer, group), dist.isend(input_tensor, peer, group)
        )
        if not async_op:
            work.wait()
        return work


def build_fsdp2(task: dict[str, Any]) -> Any:
    """Return the model under FSDP2, configured for the least exposed communication."""
    config = transformers.AutoConfig.from_pretrained(task["start"])
    gathered = DTYPES[task["precision"]]
    stored = gathered if "adapter" in task else torch.float32
    with torch.device("meta"):
        model = transformers.AutoModelForCausalLM.from_config(config, attn_implementation="sdpa", dtype=stored)
    model.requires_grad_("adapter" not in task)
    if task["layout"] == "replicated":
        mesh = init_device_mesh("cpu", (WORLD, 1), mesh_dim_names=("replicate", "shard"))
        gathered = network_model.compute_dtype(task)  # no weights cross the link
    else:
        mesh = init_device_mesh("cpu", (WORLD,))
    policy = MixedPrecisionPolicy(param_dtype=gathered, reduce_dtype=DTYPES[task["reduce"]], cast_forward_inputs=False)
    blocks = list(model.model.layers)
    for module in [*blocks, model]:
        # The backward pass starts with the root's head and the last block, so they stay gathered.
        reshard = task["layout"] == "resharded" and module not in (blocks[-1], model)
        fully_shard(module, mesh=mesh, mp_policy=policy, reshard_after_forward=reshard)
        module.set_custom_all_gather(DuplexAllGather())
    for module, following in pairwise([model, *blocks]):
        module.set_modules_to_forward_prefetch([following])
    # CPUs have no streams, so only an asynchronous all-gather overlaps with compute.
    model._set_unshard_async_op(True)
    model.to_empty(device=CPU)
    fsdp2.load(model, task["start"], CPU)
    return network_model.prepare(model, task)


class DataParallelTrainer(network_model.Trainer):
    """Trains with FSDP2. Adapters are replicated outside it, so a replicated frozen base does not need it."""

    def __init__(self, task: dict[str, Any]) -> None:
        self.lora = "adapter" in task
        self.uses_fsdp2 = not self.lora or task["layout"] != "replicated"
        self.model = build_fsdp2(task) if self.uses_fsdp2 else network_model.load_unsharded(task)
        super().__init__(task, self.model)

    def compute_gradients(self) -> float:
        rows = self.rows[dist.get_rank()]
        count, total = rows.micro_batches, 0.0
        for index in range(count):
            if self.uses_fsdp2:
                last = index == count - 1
                self.model.set_requires_gradient_sync(last)
                self.model.set_reshard_after_backward(last or self.task["layout"] == "resharded")
                self.model.set_is_last_backward(last)
            ids, targets = rows.of(self.steps, index)
            loss = self.loss(self.model(input_ids=ids, use_cache=False).logits, targets) / count
            loss.backward()
            total += loss.item()
        if self.lora:
            self.all_reduce([p.grad.div_(WORLD) for p in self.trainable])
        torch.nn.utils.clip_grad_norm_(self.trainable, self.task["optimizer"]["clip"])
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
    transformers.logging.disable_progress_bar()
    torch._dynamo.config.recompile_limit = 64  # all trainers compile the same functions
    dist.init_process_group("gloo", "file:///shared/rendezvous", timeout=TIMEOUT, rank=rank, world_size=WORLD)
    trainers: dict[int, network_model.Trainer] = {}
    for line in sys.stdin:
        request, reply = json.loads(line), {}
        slot = request["slot"]
        if task := request.get("task"):
            trainers.pop(slot, None)
            gc.collect()
            trainers[slot] = PipelineTrainer(task) if task["layout"] in SCHEDULES else DataParallelTrainer(task)
        else:
            reply["loss"] = trainers[slot].step()
        print(json.dumps(reply), file=replies, flush=True)
    ranks.leave()


if __name__ == "__main__":
    main()
