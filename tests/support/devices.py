"""Which device the tests use beside the CPU. `python -m tests.support.devices` fails if this machine has no GPU."""

import os
import sys
from importlib.util import find_spec

SIMULATED = "sim"
SECOND_DEVICE = os.environ.get("METISFL_TEST_DEVICE", SIMULATED)
"""The device of simulated_gpu.py, or "cuda" in `make test-gpu`."""


def why_no_gpu() -> str:
    """What keeps the tests from using a GPU, or an empty string."""
    if find_spec("torch") is None:
        return f"{sys.executable} has no PyTorch; install its build for CUDA"
    import torch

    if torch.version.cuda is None:
        return f"PyTorch {torch.__version__} is not a build for CUDA; install one"
    if not torch.cuda.is_available():
        return f"PyTorch {torch.__version__} finds none; check `nvidia-smi` and CUDA_VISIBLE_DEVICES"
    return ""


if __name__ == "__main__":
    if reason := why_no_gpu():
        sys.exit(f"These tests need an NVIDIA GPU, but {reason}. See docs/internals/testing.md.")
