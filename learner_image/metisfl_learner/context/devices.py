"""Chooses the device for a learner's framework, and records where it computes."""

import gc
import math
import os
import sys
import traceback
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from metisfl.faults import Warn
from metisfl.host.gpus import visible_gpus
from metisfl.variables import LearnerVariable
from metisfl.wire.layout import is_float


@dataclass
class Placement:
    """Where and how a learner computes. Adapters fill it in, for `metisfl check` and the simulator."""

    device: str = "cpu"
    name: str = ""
    """The product, such as "NVIDIA L4"."""
    mixed_precision: str = ""
    """The narrower dtype of some operations, such as "bfloat16"."""
    has_widened: bool = False
    """Whether the adapter has converted trainable 16-bit parameters to float32."""
    peak_memory: Callable[[], int | None] | None = None
    """A function that returns the most bytes that this process has had allocated on the device."""
    cpu_scope: Callable[[], AbstractContextManager[Any]] = nullcontext
    """Returns a context in which a learner is created and run on the CPU.

    It is for frameworks that the parameter `device` does not control.
    """

    @property
    def on_cpu(self) -> bool:
        return self.device == "cpu"

    def observed(self) -> Placement:
        """Return this placement, unless it names the CPU although PyTorch has used a GPU: then return that GPU.

        This happens if a learner uses PyTorch without an adapter.
        """
        if not self.on_cpu or not gpu_allocations():
            return self
        torch = sys.modules["torch"]
        device = f"cuda:{torch.cuda.current_device()}"
        name = torch.cuda.get_device_name()
        return replace(self, device=device, name=name, peak_memory=torch.cuda.max_memory_allocated)


def automatic_device(ordinal: int) -> str:
    """Return a GPU that PyTorch can use, or else "cpu". Learners on the same machine use its GPUs in turn, by their
    `ordinal`.

    Only returns a GPU if PyTorch has been imported. Apple's GPUs are not chosen, for example because they do not
    support float64.
    """
    torch = sys.modules.get("torch")
    if torch is None or not torch.cuda.is_available():
        return "cpu"
    if os.environ.get(LearnerVariable.FIRST_GPU) == "true":
        return "cuda:0"
    return f"cuda:{ordinal % torch.cuda.device_count()}"


def gpu_allocations() -> int:
    """Return how often PyTorch has allocated memory on its current GPU in this process."""
    torch = sys.modules.get("torch")
    if torch is None or not torch.cuda.is_initialized():
        return 0
    return int(torch.cuda.memory_stats().get("allocation.all.allocated", 0))


def warn_of_unused_gpu(parameters: Mapping[str, str], warn: Warn, cause: str) -> None:
    """Warn that the learner computes on the CPU because of `cause`.

    There is no warning if the parameter `device` names the CPU, or if it is not set and the machine has no GPU.
    """
    device = parameters.get("device", "")
    wants_cpu = device.partition(":")[0] == "cpu"
    if not wants_cpu and (device or visible_gpus(os.environ)):
        reason = f"parameter device is '{device}'" if device else "there is a GPU"
        warn("GpuNotUsed", f"computing on the CPU although {reason}: {cause}. Parameter device: cpu accepts the CPU")


def free_memory_of(error: BaseException) -> None:
    """Free what only the frames of a failed call refer to, such as activations. Tracebacks can still be printed."""
    errors = [error]
    seen_ids = set()
    while errors:
        current = errors.pop()
        if id(current) in seen_ids:
            continue
        seen_ids.add(id(current))
        traceback.clear_frames(current.__traceback__)
        errors += [linked for linked in (current.__cause__, current.__context__) if linked is not None]
        if isinstance(current, BaseExceptionGroup):
            errors += current.exceptions

    gc.collect()
    if (torch := sys.modules.get("torch")) is not None:
        # Release cached memory to other learners on this GPU. After an error in a kernel, all calls of CUDA raise.
        with suppress(Exception):
            torch.cuda.empty_cache()


def step_deviation(start: Mapping[str, Any], expected: Mapping[str, Any], found: Mapping[str, Any]) -> float:
    """Return the distance from `expected` to `found`, divided by that from `expected` to `start`.

    A distance is the sum of the absolute differences. Adam's first steps follow the gradient's signs, which rounding
    flips for a few values near 0. In a Euclidean distance, one flip in 1,000 values would count as 6 %.
    """

    def distance(other: Mapping[str, Any]) -> float:
        float_names = (name for name, array in expected.items() if is_float(array.dtype))
        differences = (expected[name].astype(np.float64) - other[name].astype(np.float64) for name in float_names)
        return sum(float(np.abs(difference).sum()) for difference in differences)

    error = distance(found)
    step = distance(start)
    if step:
        return error / step
    return math.inf if error else 0.0
