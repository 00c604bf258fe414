"""Loads the global model once for an evaluation and for the training that follows it."""

import jax

from metisfl.wire.frames import array_checksum
from metisfl_learner.adapters.jax.weights import Tree, load_model
from metisfl_learner.learner import Weights


class ModelLoader:
    """Fills pytrees like `params` and `state` with weights. Its methods raise as `load_model` does.

    JAX's arrays never change, so a training can start from those that an evaluation has loaded. The weights are
    compared by their checksums, because a subclass may pass other ones to either method.
    """

    def __init__(self, params: Tree, state: Tree) -> None:
        self._params = params
        self._state = state
        self._evaluated: tuple[Tree, Tree] | None = None
        self._evaluated_checksums: dict[str, int] = {}

    def for_evaluation(self, weights: Weights) -> tuple[Tree, Tree]:
        """Return the parameters and the state, and keep their arrays for the next training."""
        self._evaluated = None  # This frees the last model before the next one is loaded.
        model = load_model(self._params, self._state, weights)
        # The user's code gets `model`, and may change its containers. So copies of these are kept.
        self._evaluated = jax.tree.map(lambda leaf: leaf, model)
        self._evaluated_checksums = _checksums(weights)
        return model

    def for_training(self, weights: Weights) -> tuple[Tree, Tree]:
        """Return the parameters and the state. Nothing is kept, so that the first step can free them."""
        evaluated = self._evaluated
        self._evaluated = None
        if evaluated is not None and _checksums(weights) == self._evaluated_checksums:
            return evaluated
        return load_model(self._params, self._state, weights)


def _checksums(weights: Weights) -> dict[str, int]:
    return {name: array_checksum(array) for name, array in weights.items()}
