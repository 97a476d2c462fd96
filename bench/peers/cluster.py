"""One rank of `gofsdp bench cluster`: the steps of fsdp2.py on random weights and tokens.

The arguments are the task as JSON and the type of gradient reductions. The environment has torchrun's variables.
"""

import json
import os
import sys
import tempfile
import threading
from datetime import timedelta

import fsdp2
import numpy as np
import ranks
import torch
import torch.distributed as dist
import transformers


def exit_with_parent() -> None:
    os.read(0, 1)  # the parent holds the pipe open and never writes
    os._exit(1)


def main() -> None:
    threading.Thread(target=exit_with_parent, daemon=True).start()
    task = json.loads(sys.argv[1])
    work, rank = task["work"], int(os.environ["RANK"])
    case, device = fsdp2.the_case(work), ranks.device(rank)
    if device.type != task["device"]:
        print(f"PyTorch {torch.__version__} sees no GPU", file=sys.stderr)
        sys.exit(2)
    torch.set_num_threads(work["threads"])
    gpu = device if device.type == "cuda" else None
    if gpu is not None:
        torch.cuda.set_device(gpu)
    dist.init_process_group(ranks.backend(), timeout=timedelta(minutes=5), device_id=gpu)

    vocabulary = transformers.AutoConfig.from_pretrained(task["start"]).vocab_size
    rows = (work["warm"] + work["timed"]) * case["ranks"] * case["micro_batches"] * work["sequences"]
    with tempfile.NamedTemporaryFile() as tokens:
        np.random.default_rng(0).integers(vocabulary, size=(rows, work["length"] + 1), dtype="<i4").tofile(tokens.name)
        result = fsdp2.train(rank, {**task, "tokens": tokens.name, "reduce": sys.argv[2]}, case, False)
    if not np.isfinite(result["losses"]).all():
        sys.exit(f"the losses are not finite: {result['losses']}")
    ranks.write_sample(task, [{"name": case["name"], **result}], transformers=transformers.__version__)
    dist.barrier()
    ranks.leave()


if __name__ == "__main__":
    main()
