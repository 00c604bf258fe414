"""Where a model is trained."""

from __future__ import annotations

from functools import partial

import torch
from torch import nn

from metisfl_learner.context.devices import warn_of_unused_gpu
from metisfl_learner.learner import LearnerContext, ParameterError


def move_to_device(context: LearnerContext, model: nn.Module, loss: object = None) -> torch.device:
    """Move a model, and a loss that has tensors of its own, to `context.device`. A model that is on a GPU stays there.

    Returns the device. A GPU becomes the current one of this thread, which `.cuda()` and `device="cuda"` refer to.
    Raises ParameterError when there is no such device.
    """
    found = next((parameter.device for parameter in model.parameters()), torch.device("cpu"))
    if found.type == "cpu":
        found = _checked(context.device)
        model.to(found)
    if found.type == "cuda" and found.index is not None:
        torch.cuda.set_device(found)
    if isinstance(loss, nn.Module):
        loss.to(found)
    record_device(context, found)
    return found


def record_device(context: LearnerContext, device: torch.device) -> None:
    """Record the model's device in `context.placement`, and warn if it is the CPU although the machine has a GPU."""
    placement = context.placement
    if device.type == "cpu":
        warn_of_unused_gpu(
            context.parameters, context.warn, f"PyTorch {torch.__version__} does not use it. {_remedy()}"
        )
        return
    context.logger.info("training on %s", device)
    placement.device = str(device)
    if device.type == "cuda" and torch.cuda.is_initialized():
        placement.name = torch.cuda.get_device_name(device)
        placement.peak_memory = partial(torch.cuda.max_memory_allocated, device)


def _remedy() -> str:
    if torch.version.cuda is None:
        return "Install a build for CUDA; in a cluster, use a learner image that has one"
    return f"It needs an NVIDIA driver for CUDA {torch.version.cuda}, or install a build for an older CUDA"


def _checked(name: str) -> torch.device:
    try:
        device = torch.device(name)
        torch.empty(0, device=device)
    except (RuntimeError, AssertionError) as error:
        reason = str(error).partition("\n")[0]
        raise ParameterError(
            f"parameter device is '{name}', which PyTorch {torch.__version__} cannot use: {reason}"
        ) from error
    return device
