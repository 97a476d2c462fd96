"""The network benchmark's trainer for torch.distributed.pipelining."""

from typing import Any

import network_model
import torch
import torch.distributed as dist
from network_model import CPU, DTYPES, WORLD
from torch.distributed import pipelining

# Each layout's schedule, and the rank of each of its stages.
SCHEDULES = {
    "1f1b": (pipelining.Schedule1F1B, [0, 1]),
    "bfs": (pipelining.ScheduleLoopedBFS, [0, 1, 0, 1]),
    "zbv": (pipelining.ScheduleZBVZeroBubble, [0, 1, 1, 0]),
}
# A split layout makes each sequence a micro-batch of its own.
SCHEDULES |= {f"{name}-split": schedule for name, schedule in SCHEDULES.items()}


def stage_blocks(model: Any, index: int, stages: int) -> torch.nn.ModuleList:
    """Return a stage's blocks. Stages have about equal GEMM FLOPs, including the last one's LM head."""
    blocks = model.model.layers
    head = model.lm_head.weight.numel() / sum(p.numel() for p in blocks[0].parameters())
    share = min((len(blocks) + head) / stages, len(blocks) / (stages - 1))
    return blocks[round(index * share) : round((index + 1) * share)]


class Stage(torch.nn.Module):
    """Consecutive blocks. Activations and their gradients cross the link in the task's precision."""

    def __init__(self, model: Any, task: dict[str, Any], index: int, stages: int) -> None:
        super().__init__()
        self.embedding = model.model.embed_tokens if index == 0 else None
        self.blocks = stage_blocks(model, index, stages)
        self.head = torch.nn.Sequential(model.model.norm, model.lm_head) if index == stages - 1 else None
        self.compute_dtype, self.link_dtype = network_model.compute_dtype(task), DTYPES[task["precision"]]
        positions = torch.arange(task["work"]["length"])[None]
        self.rope = model.model.rotary_emb(torch.empty(0, dtype=self.compute_dtype), positions)

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        x = x.to(self.compute_dtype) if self.embedding is None else self.embedding(x)
        for block in self.blocks:
            x = block(x, position_embeddings=self.rope)
        return x.to(self.link_dtype) if self.head is None else self.head(x)


class PipelineTrainer(network_model.Trainer):
    """Passes the micro-batches of both data-parallel ranks through one pipeline."""

    def __init__(self, task: dict[str, Any]) -> None:
        schedule, owners = SCHEDULES[task["layout"]]
        if schedule is pipelining.ScheduleZBVZeroBubble:  # its split backward pass does not support torch.compile
            task = {**task, "compile": False}
        model, rank = network_model.load_unsharded(task), dist.get_rank()
        modules = {i: Stage(model, task, i, len(owners)) for i, owner in enumerate(owners) if owner == rank}
        super().__init__(task, torch.nn.ModuleList(modules.values()))
        stages = [pipelining.PipelineStage(module, i, len(owners), CPU) for i, module in modules.items()]
        # The schedule's own scaling would divide a tied gradient once for each of a rank's stages.
        count = WORLD * task["micro_batches"]
        if task["layout"].endswith("-split"):
            count *= task["work"]["sequences"]
        self.schedule = schedule(
            stages if len(stages) > 1 else stages[0],
            count,
            loss_fn=lambda logits, targets: self.loss(logits, targets) / count,
            scale_grads=False,
        )
        self.has_first_stage = rank == owners[0]
        table = model.lm_head.weight
        on_both_ranks = model.config.tie_word_embeddings and owners[0] != owners[-1]
        self.replicated_table = table if on_both_ranks and table.requires_grad else None

    def compute_gradients(self) -> float:
        batches = [rows.of(self.steps, index) for index in range(self.task["micro_batches"]) for rows in self.rows]
        ids, targets = map(torch.cat, zip(*batches, strict=True))
        inputs = [ids] if self.has_first_stage else []
        losses: list[torch.Tensor] = []  # filled by the last stage only
        self.schedule.step(*inputs, target=targets, losses=losses, return_outputs=False)
        if self.replicated_table is not None:
            self.all_reduce([self.replicated_table.grad])
        self.clip_gradients()
        return float(WORLD * sum(loss.item() for loss in losses))

    def clip_gradients(self) -> None:
        """Clip by the norm over all stages, in which a replicated table counts once."""
        counted = [p.grad for p in self.trainable if self.has_first_stage or p is not self.replicated_table]
        squares = torch.nn.utils.get_total_norm(counted).square()
        dist.all_reduce(squares)
        torch.nn.utils.clip_grads_with_norm_(self.trainable, self.task["optimizer"]["clip"], squares.sqrt())
