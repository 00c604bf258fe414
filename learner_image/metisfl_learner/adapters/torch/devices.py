"""Where a model is trained."""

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
    device = next((parameter.device for parameter in model.parameters()), torch.device("cpu"))
    if device.type == "cpu":
        device = _checked(context.device)
        model.to(device)
    if device.type == "cuda" and device.index is not None:
        torch.cuda.set_device(device)
    if isinstance(loss, nn.Module):
        loss.to(device)
    record_device(context, device)
    return device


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
    """Return advice on how to make PyTorch use the machine's GPU."""
    if torch.version.cuda is None:
        return "Install a build for CUDA; in a cluster, use a learner image that has one"
    return f"It needs an NVIDIA driver for CUDA {torch.version.cuda}, or install a build for an older CUDA"


def _checked(name: str) -> torch.device:
    """Return the device with this name. Raises ParameterError if PyTorch cannot create a tensor on it."""
    try:
        device = torch.device(name)
        torch.empty(0, device=device)
    except (RuntimeError, AssertionError) as error:
        reason = str(error).partition("\n")[0]
        raise ParameterError(
            f"parameter device is '{name}', which PyTorch {torch.__version__} cannot use: {reason}"
        ) from error
    return device
