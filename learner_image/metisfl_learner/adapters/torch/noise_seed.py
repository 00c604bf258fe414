"""The seed of the noise in a gradient step.

The controller must not know it, even with fixed seeds. A repeated step must get the same one, or the controller could
average the noise away. Two different gradients must not, or their difference would have no noise.

On the CPU, a hash of the exact gradients has all three properties. A GPU's backward pass adds in a varying order, so
the gradients' last bits differ in each attempt. Rounding them would hide small real changes, such as one edited row.
There, the hash covers the exact causes of the gradients instead:

- the weights and the settings, which the controller could vary by tiny amounts
- the batches, which are secret
- the losses, which show dropout and whatever else has entered the forward pass

The gradients' norms are added with three digits, for code that changes only the backward pass. If any of these differ,
the step gets new noise, which is the smaller harm. That also happens if a forward pass is not repeatable.
"""

import hashlib
import math
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any

import numpy as np
import torch
import xxhash
from torch import Tensor

from metisfl_learner.adapters.torch.batches import mapped
from metisfl_learner.adapters.torch.means import Mean
from metisfl_learner.learner import Weights


class NoiseSeed:
    """Observes a pass over all examples, and derives the seed for its gradients.

    The `repr` of `settings` must show all else that the controller can choose.
    """

    def __init__(self, device: torch.device, weights: Weights, settings: object) -> None:
        self._weights = weights
        self._settings = settings
        self._hashes_causes = device.type != "cpu"
        # The site's own data need no cryptographic hash, which would be slower than a GPU's pass over them.
        self._batches = xxhash.xxh3_128()
        self._losses: list[Tensor] = []

    def observing(self, batch: Any, losses: Iterable[Mean]) -> Iterator[Mean]:
        """Yield the losses of a batch's parts, and record them and the batch."""
        if self._hashes_causes:
            mapped(self._add_input, batch)
        for loss in losses:
            if self._hashes_causes:
                self._losses.append(loss.value.detach().reshape(-1))
            yield loss

    def of(self, halves: Sequence[Collection[Tensor]]) -> int:
        """Return a seed of 256 bits for the sums of the gradients in each half of the examples."""
        digest = hashlib.sha256()
        if self._hashes_causes and self._losses:
            for name in sorted(self._weights):
                digest.update(self._weights[name].tobytes())
            digest.update(_bytes_of(torch.cat(self._losses)))
            norms = [f"{_norm(half):.2e}" for half in halves]
            digest.update(repr((self._settings, self._batches.digest(), norms)).encode())
        else:
            for half in halves:
                for total in half:
                    digest.update(_bytes_of(total))
        return int.from_bytes(digest.digest())

    def _add_input(self, value: Any) -> None:
        if type(value) is Tensor and value.layout is torch.strided and not value.is_nested:
            self._batches.update(_bytes_of(value))
        elif isinstance(value, np.ndarray | np.generic) and not value.dtype.hasobject:
            self._batches.update(value.tobytes())
        elif isinstance(value, str | bytes | int | float | None):
            self._batches.update(repr(value).encode())
        else:
            self._hashes_causes = False  # Only the exact gradients would show a change within this object.


def _bytes_of(tensor: Tensor) -> memoryview:
    # A column of one row counts as contiguous whatever its stride, but only a stride of 1 can be viewed as bytes.
    flat = tensor.detach().cpu().contiguous().as_strided((tensor.numel(),), (1,))
    values: memoryview = flat.view(torch.uint8).numpy().data
    return values


def _norm(tensors: Iterable[Tensor]) -> float:
    return math.hypot(*(float(torch.linalg.vector_norm(tensor)) for tensor in tensors))
