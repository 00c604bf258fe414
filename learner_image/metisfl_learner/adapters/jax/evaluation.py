"""The metrics of a model on held-out examples."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import jax

from metisfl_learner.adapters.common import batches_in_order, metric_names
from metisfl_learner.adapters.evaluation_size import evaluation_size
from metisfl_learner.adapters.jax.examples import Examples, count, take
from metisfl_learner.adapters.jax.loss import Loss, arguments
from metisfl_learner.adapters.jax.pooling import Pooling
from metisfl_learner.adapters.jax.weights import Tree
from metisfl_learner.learner import Evaluation
from metisfl_learner.warnings.pending_warnings import Warn


class HeldOut:
    """Evaluates a model on held-out examples, with the user's `metrics` function or, without one, with the loss."""

    def __init__(
        self, examples: Examples, loss: Loss, metrics: Callable[..., Mapping[str, Any]] | None, pooling: Pooling
    ) -> None:
        self.count = count("test", examples)
        self._examples = examples
        self._loss = loss
        self._metrics = metrics
        self._pooling = pooling
        self._compiled = jax.jit(self._measure)
        self._example_bytes: int | None = None

    def check(self, params: Tree, state: Tree) -> None:
        """Try the metrics on two examples, so that faulty ones raise before the first task.

        Only pooled metrics are really computed; for the others, JAX traces the shapes.
        """
        self._pooling.sums(params, state, [take(self._examples, slice(2))])
        for name, value in jax.eval_shape(self._measure, params, state, take(self._examples, slice(2))).items():
            parts = value if isinstance(value, tuple) and len(value) == 2 else (value,)
            if any(getattr(part, "shape", None) != () for part in parts):
                raise ValueError(f"metric '{name}' must be the mean over a batch, or a pair of a mean and its weight")

    def is_in_training_mode(self, params: Tree, state: Tree) -> bool:
        """Return whether evaluation falls back on the training loss, and that loss uses dropout or batch statistics."""
        return self._metrics is None and self._loss.is_in_training_mode(params, state, take(self._examples, slice(2)))

    def evaluate(self, params: Tree, state: Tree, training_size: int | None, warn: Warn) -> Evaluation:
        """Return the metrics of a model. `training_size` is the batch size of the last training task."""
        size = evaluation_size(self._bytes_per_example(params, state), training_size)
        terms: dict[str, list[tuple[Any, Any]]] = defaultdict(list)
        for rows in batches_in_order(self.count, size):
            for name, value in self._compiled(params, state, take(self._examples, rows)).items():
                terms[name].append(value if isinstance(value, tuple) else (value, len(rows)))
        sums = self._pooling.sums(
            params, state, (take(self._examples, rows) for rows in batches_in_order(self.count, size))
        )
        means = {name: _mean(pairs) for name, pairs in terms.items()}
        return Evaluation(self.count, metric_names(means, warn), sums=sums)

    def _measure(self, params: Tree, state: Tree, batch: Examples) -> Mapping[str, Any]:
        if self._metrics is not None:
            return self._metrics(*arguments(params, state, batch))
        return {"loss": self._loss(params, state, batch, jax.random.key(0))[0]}

    def _bytes_per_example(self, params: Tree, state: Tree) -> int:
        if self._example_bytes is None:
            batch = take(self._examples, slice(2))
            program = jax.make_jaxpr(self._measure)(params, state, batch)
            inputs = sum(column.nbytes for column in jax.tree.leaves(batch))
            self._example_bytes = max([inputs, *_result_sizes(program)]) // count("test", batch)
        return self._example_bytes


def _mean(pairs: list[tuple[Any, Any]]) -> float:
    """Return the weighted mean of means, in float64. A mean of no terms is NaN, and is left out."""
    numbers = [(float(mean), float(weight)) for mean, weight in pairs if weight]
    if not numbers:
        return math.nan
    return sum(mean * weight for mean, weight in numbers) / sum(weight for _, weight in numbers)


def _result_sizes(program: Any) -> Iterator[int]:
    """Yield the bytes of each intermediate array of a jaxpr, and of the jaxprs in it."""
    for equation in getattr(getattr(program, "jaxpr", program), "eqns", ()):
        arrays = (variable.aval for variable in equation.outvars if hasattr(variable.aval, "dtype"))
        yield from (array.size * array.dtype.itemsize for array in arrays)
        for parameter in equation.params.values():
            yield from _result_sizes(parameter)
