"""Tensors that are trained and stay with the learner, from one task to the next."""

from __future__ import annotations

from collections.abc import Sequence

from torch import nn

from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.torch.tensors import weights as state
from metisfl_learner.learner import LearnerContext


class PersonalTensors:
    """Saved after each training and loaded before each task, so a cancelled or diverged training has no effect."""

    def __init__(self, context: LearnerContext, module: nn.Module, names: Sequence[str]) -> None:
        self._module = module
        self._names = names
        self._kept = KeptArrays(context, "personal-tensors", essential=True)
        initial = list(state.weights_of(module, names).values())
        if self._kept.load(initial) is initial:
            self._kept.save(initial)
        self._like = initial

    def restore(self) -> None:
        """Load the values that the task in progress starts from into the module."""
        state.load(self._module, dict(zip(self._names, self._kept.load(self._like), strict=True)))

    def keep(self) -> None:
        """Save the module's values after a complete training."""
        self._kept.save(list(state.views_of(self._module, self._names).values()))
