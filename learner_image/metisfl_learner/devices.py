"""Chooses the device for a learner's framework."""

from __future__ import annotations

import sys


def automatic_device(ordinal: int) -> str:
    """A GPU that PyTorch can use, or else "cpu". `ordinal`: learners on the same machine use its GPUs in turn.

    Only returns a GPU if PyTorch has been imported. Apple's GPUs are not chosen, for example because they do not
    support float64.
    """
    torch = sys.modules.get("torch")
    if torch is None or not torch.cuda.is_available():
        return "cpu"
    return f"cuda:{ordinal % torch.cuda.device_count()}"
