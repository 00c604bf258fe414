"""Tensors that are trained and stay with the learner, from one task to the next."""

from collections.abc import Sequence

import numpy as np

from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.torch.tensors import weights as state
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.learner import LearnerContext, Weights


class PersonalTensors:
    """A module's personal tensors. They are saved after each training and loaded before each task, so a cancelled or
    diverged training has no effect."""

    def __init__(self, context: LearnerContext, structure: Structure, names: Sequence[str]) -> None:
        self._structure = structure
        self._names = names
        self._kept = KeptArrays(context, "personal-tensors", essential=True)
        initial = list(state.weights_of(structure, names).values())
        is_first_start = self._kept.load(initial) is initial  # `load` returns its argument if nothing was saved.
        if is_first_start:
            self._kept.save(initial)
        self._initial_values = initial
        self._is_restored = False

    def restore(self) -> None:
        """Load the values that the task in progress starts from into the module."""
        state.load(self._structure, self._saved())
        self._is_restored = True

    def current(self) -> Weights:
        """Return the values with which the task in progress would evaluate."""
        if not self._is_restored:
            in_module = state.weights_of(self._structure.refresh(), self._names)
            if not all(map(np.array_equal, in_module.values(), self._initial_values, strict=False)):
                return in_module  # A subclass has trained them in a loop of its own, which saves nothing.
        return self._saved()

    def keep(self) -> None:
        """Save the module's values after a complete training."""
        self._kept.save(list(state.views_of(self._structure.refresh(), self._names).values()))

    def _saved(self) -> Weights:
        return dict(zip(self._names, self._kept.load(self._initial_values), strict=True))
