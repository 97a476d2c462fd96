"""Shows the script, Unsloth and Axolotl a GPU and other libraries a CPU, so that the job is that of a GPU."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

from . import origin, session
from .patching import after_import, skip, wrap

GPU_BYTES = 80 << 30
# What a script may do with a weight without changing the job.
HARMLESS = frozenset("__get__ __deepcopy__ to detach float half bfloat16 type contiguous requires_grad_".split())
modes: list[Any] = []  # tensor_mode's result, once PyTorch is imported


def processes() -> int:
    return int(os.environ.get("WORLD_SIZE", "1"))


def visible_gpus() -> int:
    """Returns the number of GPUs that the script would see."""
    listed = [name for name in os.environ.get("CUDA_VISIBLE_DEVICES", "").split(",") if name.strip()]
    return processes() if "WORLD_SIZE" in os.environ else len(listed) or 1


def answer(owner: Any, name: str, to_script: Callable[[], Any], to_libraries: Callable[[], Any] | None = None) -> None:
    def replacement(original: Any, *args: Any, **kwargs: Any) -> Any:
        if origin.called_by_script() or origin.called_by_unsloth() or origin.called_by_axolotl():
            return to_script()
        return to_libraries() if to_libraries else original(*args, **kwargs)

    wrap(owner, name, replacement)


def constant(value: Any) -> Callable[[], Any]:
    return lambda: value


@after_import("torch")
def patch_torch(torch: Any) -> None:
    cuda = torch.cuda
    answer(cuda, "is_available", constant(True), constant(False))
    answer(cuda, "device_count", visible_gpus, constant(0))
    answer(torch.backends.mps, "is_available", constant(False), constant(False))
    properties = SimpleNamespace(name="GPU", total_memory=GPU_BYTES, major=8, minor=9, multi_processor_count=108)
    values = {
        "is_bf16_supported": True,
        "get_device_name": properties.name,
        "get_device_capability": (properties.major, properties.minor),
        "get_device_properties": properties,
        "mem_get_info": (GPU_BYTES, GPU_BYTES),
        "memory_summary": "",
        "can_device_access_peer": True,
    }
    counters = "current_device memory_allocated memory_reserved max_memory_allocated max_memory_reserved"
    actions = "init set_device synchronize ipc_collect reset_peak_memory_stats set_per_process_memory_fraction"
    for name, value in (values | dict.fromkeys(counters.split(), 0) | dict.fromkeys(actions.split())).items():
        answer(cuda, name, constant(value))
        answer(cuda.memory, name, constant(value))
    wrap(torch, "set_default_device", skip)
    wrap(torch, "compile", lambda _, model=None, **options: (lambda inner: inner) if model is None else model)
    wrap(torch.distributed, "init_process_group", join_fake_group)
    wrap(torch.distributed, "barrier", skip)
    modes.append(tensor_mode(torch))
    modes[0].__enter__()


@contextlib.contextmanager
def unwatched() -> Iterator[None]:
    """Leaves tensor_mode, which slows down a library's code."""
    modes[0].__exit__(None, None, None)
    try:
        yield
    finally:
        modes[0].__enter__()


def watched() -> Any:
    """Returns a context that enters tensor_mode again."""
    return modes[0]


def join_fake_group(original: Any, *args: Any, **kwargs: Any) -> None:
    """Makes this process rank 0 of a group whose collectives do nothing and open no socket."""
    from torch.testing._internal.distributed.fake_pg import FakeStore

    original("fake", store=FakeStore(), rank=0, world_size=processes())


@after_import("transformers.utils.import_utils")
def patch_queries(module: Any) -> None:
    for name in ("is_torch_cuda_available", "is_torch_bf16_gpu_available"):
        answer(module, name, constant(True), constant(False))


def is_gpu(torch: Any, device: Any) -> bool:
    return type(device) is int or isinstance(device, str | torch.device) and str(device).startswith("cuda")


def tensor_mode(torch: Any) -> Any:
    """Returns a mode that keeps weights on the meta device and other tensors on the CPU, and watches the weights."""

    def move(name: str, tensor: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        dtype = None
        if name == "to":
            values = [*args, *kwargs.values()]
            dtypes = [value.dtype if torch.is_tensor(value) else value for value in values]
            dtype = next((value for value in dtypes if isinstance(value, torch.dtype)), None)
        return tensor if dtype is None else tensor.to(dtype)

    class Mode(torch.overrides.TorchFunctionMode):
        def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
            name, kwargs = getattr(func, "__name__", ""), kwargs or {}
            first = args[0] if args else kwargs.get("tensor")
            is_tensor = isinstance(first, torch.Tensor)
            is_weight = is_tensor and first.is_meta
            if name in ("to", "cuda", "cpu") and is_tensor:
                to_gpu = name == "cuda" or any(is_gpu(torch, value) for value in [*args[1:2], kwargs.get("device")])
                if is_weight or to_gpu or not first.is_floating_point():  # ids that follow model.device stay readable
                    return move(name, first, args[1:], kwargs)
            elif is_gpu(torch, kwargs.get("device")):
                kwargs = kwargs | {"device": "cpu"}
            if is_weight and name not in HARMLESS and origin.called_by_script(through=("torch",)):
                return use_weight(name, lambda: func(*args, **kwargs))
            if name == "copy_" and getattr(args[-1], "is_meta", False) and not origin.called_by_script():
                return first  # TRL copies the adapter for its reference
            return func(*args, **kwargs)

    def use_weight(name: str, call: Callable[[], Any]) -> Any:
        try:
            result = call()
        except (RuntimeError, NotImplementedError):
            session.stop("weights", "the script needs the value of a weight, and init reads none")
        if name == "__setitem__" or torch.is_tensor(result):
            session.refuse("weights", "the script changes weights or computes with them; the run starts from the files")
        return result

    return Mode()
