"""Where a model is trained."""

from __future__ import annotations

from pathlib import Path

import torch
from torch import nn

from metisfl_learner.learner import LearnerContext, ParameterError

NVIDIA_DRIVER = Path("/dev/nvidiactl")
"""Is there where a process may use an NVIDIA GPU."""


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
    if found.type != "cpu":
        context.logger.info("training on %s", found)
    elif "device" not in context.parameters and NVIDIA_DRIVER.exists():
        context.logger.warning(
            "training on the CPU although there is a GPU: PyTorch %s cannot use it. %s", torch.__version__, _remedy()
        )
    return found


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
