"""Calls the user's loss, which has one of several signatures."""

from collections.abc import Callable
from typing import Any

import jax

from metisfl.user_code.signatures import signature_of
from metisfl_learner.adapters.jax.examples import Examples
from metisfl_learner.adapters.jax.weights import Tree


class JaxLoss:
    """Wraps the user's loss in one fixed signature: (params, state, batch, key) returns the loss and the next state."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._takes_rng = "rng" in signature_of(function).parameters

    def __call__(self, params: Tree, state: Tree, batch: Examples, key: Any) -> tuple[Any, Tree]:
        rng = {"rng": key} if self._takes_rng else {}
        result = self._function(*arguments(params, state, batch), **rng)
        if state is None:
            return result, None
        if not isinstance(result, tuple | list) or len(result) != 2:
            raise ValueError("with `state`, the loss function must return two values: the loss and the next state")
        return result[0], result[1]

    def is_in_training_mode(self, params: Tree, state: Tree, batch: Examples) -> bool:
        """Return whether the loss takes a random key or updates the state, as dropout and batch normalisation do in
        training."""
        if self._takes_rng:
            return True
        if state is None:
            return False

        # While JAX traces the loss, a leaf of the state that is passed through unchanged is still the same object.
        updated: list[bool] = []

        def trace(params: Tree, state: Tree, batch: Examples) -> None:
            before = jax.tree.leaves(state)
            _, next_state = self(params, state, batch, key=None)
            after = jax.tree.leaves(next_state)
            updated.extend(new is not old for new, old in zip(after, before, strict=False))

        jax.eval_shape(trace, params, state, batch)
        return any(updated)


def arguments(params: Tree, state: Tree, batch: Examples) -> tuple[Any, ...]:
    """Return the positional arguments of the user's `loss` and `metrics`."""
    model = (params,) if state is None else (params, state)
    return (*model, *batch) if isinstance(batch, tuple) else (*model, batch)
