"""Clips the gradients of single examples, whatever their magnitude and dtype.

The squares of float32 values underflow below 1e-19 and overflow above 1e19, so a plain norm can be 0 or infinite for a
finite gradient. Results are in multiples of the clipping norm, so that neither they nor their noise underflow.
"""

from collections.abc import Sequence

import torch
from torch import Tensor
from torch.linalg import vector_norm

from metisfl_learner.adapters.torch.full_precision import is_exact

_SMALLEST_DIVISOR = 1e-10
"""The lower bound of the divisor in clipping.

Squares that underflow in float32 make no difference to a norm of this size.
"""

_BLOCK = 1 << 10
"""PyTorch's norm of millions of float32 values can be too small by several percent. That of a block is accurate."""


def add_clipped(sums: Sequence[Tensor], gradients: Sequence[Tensor], clip_norm: float) -> None:
    """Add g / max(‖g‖, `clip_norm`), whose norm is at most 1, for the gradient g of each example.

    `sums`: for each parameter, a flat tensor of at least float32. `gradients`: for each parameter, a tensor of shape
    (examples, *its shape). An example with a value that is not finite adds nothing.
    """
    rows = [
        gradient.reshape(len(gradient), -1).to(total.dtype) for gradient, total in zip(gradients, sums, strict=True)
    ]
    divisors = _norms(rows).clamp(min=clip_norm)
    are_norms_reliable = (divisors.isfinite() & (divisors >= _SMALLEST_DIVISOR)).all()
    if not are_norms_reliable:
        # Dividing a gradient and the clipping norm by the same scale does not change the result.
        rows, scales = _rescaled(rows)
        divisors = _norms(rows).maximum(clip_norm / scales).clamp(min=_SMALLEST_DIVISOR)

    for total, parameter_rows in zip(sums, rows, strict=True):
        total.add_(_weighted_sum(_like(total, 1 / divisors), parameter_rows))


def _weighted_sum(factors: Tensor, rows: Tensor) -> Tensor:
    """Return the sum of the rows times their factors, in the full precision of their dtype.

    A product of matrices may round its inputs to TF32 or bfloat16, and a clipped gradient would then exceed its limit.
    """
    if rows.is_cpu and is_exact(torch.backends.mkldnn.matmul):
        return factors @ rows  # This saves a copy of the rows, which takes long on the CPU.
    return (factors[:, None] * rows).sum(dim=0)


def _norms(rows: Sequence[Tensor]) -> Tensor:
    """Return the norm of each example's gradient over all parameters, in float64 on the CPU."""
    block_norms = []
    for parameter_rows in rows:
        full_blocks_end = parameter_rows.shape[1] // _BLOCK * _BLOCK
        if full_blocks_end:
            full_blocks = parameter_rows[:, :full_blocks_end].unflatten(1, (-1, _BLOCK))
            block_norms.append(vector_norm(full_blocks, dim=2))
        block_norms.append(vector_norm(parameter_rows[:, full_blocks_end:], dim=1, keepdim=True))
    norms: Tensor = vector_norm(_on_cpu(block_norms), dim=1)
    return norms


def _rescaled(rows: Sequence[Tensor]) -> tuple[list[Tensor], Tensor]:
    """Return each example divided by its largest magnitude, and these divisors. Examples that are not finite become
    zero."""
    peaks_by_parameter = [values.abs().amax(dim=1, keepdim=True) for values in rows if values.numel()]
    peaks = _on_cpu(peaks_by_parameter).amax(dim=1)
    finite = peaks.isfinite()
    scales = peaks.where(finite, 1.0).clamp(min=torch.finfo(torch.float32).tiny)

    rescaled = []
    for parameter_rows in rows:
        divided = parameter_rows / _like(parameter_rows, scales)[:, None]
        rescaled.append(divided.where(finite.to(parameter_rows.device)[:, None], 0.0))
    return rescaled, scales


def _on_cpu(columns: Sequence[Tensor]) -> Tensor:
    """Join columns side by side on the CPU, in float64, which not every device has."""
    return torch.cat([column.to(columns[0].device) for column in columns], dim=1).cpu().double()


def _like(tensor: Tensor, values: Tensor) -> Tensor:
    """Convert `values` to the dtype and the device of `tensor`."""
    return values.to(tensor.dtype).to(tensor.device)
