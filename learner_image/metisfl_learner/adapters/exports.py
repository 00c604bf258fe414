"""What the exports of all adapters share: the comparison of the loaded model's outputs with the trained model's."""

import numpy as np

from metisfl_learner.learner import Array

_TOLERANCE = 0.01
_COARSE_TOLERANCE = 0.1
"""The allowed differences, as fractions of the outputs' norm. The two models may compute on different devices, and in
another order."""


def require_same_outputs(loaded: Array | None, trained: Array, advice: str, *, coarse: bool = False) -> None:
    """Raise ValueError unless the loaded model has the outputs of the trained one. `loaded` is None if that model has
    failed. `coarse` says that a model computes with 16 bits or fewer."""
    if loaded is None or not _are_close(loaded, trained, _COARSE_TOLERANCE if coarse else _TOLERANCE):
        raise ValueError(f"after the export is loaded, its outputs differ from those of the trained model; {advice}")


def _are_close(loaded: Array, trained: Array, tolerance: float) -> bool:
    """Return whether two outputs agree: floats within a relative `tolerance` of the norm, and others exactly."""
    if loaded.shape != trained.shape:
        return False
    if trained.dtype.kind in "biuOSU":
        return bool(np.array_equal(loaded, trained))
    loaded = loaded.astype(np.float64)
    trained = trained.astype(np.float64)
    finite = np.isfinite(trained)  # masked logits are −inf
    distance = np.linalg.norm(loaded[finite] - trained[finite])
    return bool(distance <= tolerance * np.linalg.norm(trained[finite]))
