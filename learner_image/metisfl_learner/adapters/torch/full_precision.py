"""Keeps PyTorch from rounding float32 to TF32 or bfloat16 within convolutions and products of matrices.

cuDNN does so by default. Products do so after `torch.set_float32_matmul_precision`, also on some CPUs.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

import torch


def is_exact(operation: Any) -> bool:
    """Return whether an operation, such as `torch.backends.cuda.matmul`, is set to use all bits of float32."""
    return operation.fp32_precision in ("none", "ieee")


@contextmanager
def full_precision() -> Iterator[None]:
    """Compute without cuDNN and with exact products during the block. This is slow, and applies to all threads."""
    products = torch.backends.cuda.matmul, torch.backends.mkldnn.matmul
    with ExitStack() as restore:
        # cuDNN's own switches for TF32 inherit from each other, and could not be restored as they were.
        restore.callback(setattr, torch.backends.cudnn, "enabled", torch.backends.cudnn.enabled)
        torch.backends.cudnn.enabled = False

        if not all(map(is_exact, products)):
            # PyTorch has an older switch for all products, and a newer one for each backend. Reading the older one
            # fails if they disagree, which they do if the user has set only a newer one.
            for product in products:
                restore.callback(setattr, product, "fp32_precision", product.fp32_precision)
            with suppress(RuntimeError):
                restore.callback(torch.set_float32_matmul_precision, torch.get_float32_matmul_precision())
            torch.set_float32_matmul_precision("highest")
        yield
