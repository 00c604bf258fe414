"""The metrics of a model on held-out examples."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import jax

from metisfl_learner.adapters.common import batches_in_order, is_undefined, metric_names
from metisfl_learner.adapters.evaluation_size import evaluation_size
from metisfl_learner.adapters.jax.examples import Examples, count, take
from metisfl_learner.adapters.jax.loss import JaxLoss, arguments
from metisfl_learner.adapters.jax.pooling import Pooling
from metisfl_learner.adapters.jax.weights import Tree
from metisfl_learner.learner import Evaluation, LearnerContext


class HeldOut:
    """Evaluates a model on held-out examples, with the user's `metrics` function or, without one, with the loss."""

    def __init__(
        self, examples: Examples, loss: JaxLoss, metrics: Callable[..., Mapping[str, Any]] | None, pooling: Pooling
    ) -> None:
        self.count = count("test", examples)
        self._examples = examples
        self._loss = loss
        self._metrics = metrics
        self._pooling = pooling
        self._compiled_measure = jax.jit(self._measure)
        self._example_bytes: int | None = None

    def check(self, params: Tree, state: Tree) -> None:
        """Try the metrics on two examples, so that faulty ones raise before the first task.

        Only pooled metrics are really computed; for the others, JAX traces the shapes.
        """
        self._pooling.sums(params, state, [take(self._examples, slice(2))])
        traced_metrics = jax.eval_shape(self._measure, params, state, take(self._examples, slice(2)))
        for name, value in traced_metrics.items():
            parts = value if isinstance(value, tuple) and len(value) == 2 else (value,)
            if any(getattr(part, "shape", None) != () for part in parts):
                raise ValueError(f"metric '{name}' must be the mean over a batch, or a pair of a mean and its weight")

    def is_in_training_mode(self, params: Tree, state: Tree) -> bool:
        """Return whether evaluation falls back on the training loss, and that loss uses dropout or batch statistics."""
        return self._metrics is None and self._loss.is_in_training_mode(params, state, take(self._examples, slice(2)))

    def evaluate(self, params: Tree, state: Tree, training_size: int | None, context: LearnerContext) -> Evaluation:
        """Return the metrics of a model. `training_size` is the batch size of the last training task."""
        batch_size = evaluation_size(self._bytes_per_example(params, state), training_size)
        means_and_weights: dict[str, list[tuple[Any, Any]]] = defaultdict(list)
        covered: dict[str, int] = {}
        for rows in batches_in_order(self.count, batch_size):
            for name, value in self._compiled_measure(params, state, take(self._examples, rows)).items():
                mean, weight = value if isinstance(value, tuple) else (value, len(rows))
                is_left_out = weight and is_undefined(name, mean)
                means_and_weights[name].append((mean, 0 if is_left_out else weight))
                covered[name] = covered.get(name, 0) + (0 if is_left_out else len(rows))
            context.report((rows[-1] + 1) / self.count)

        def batches() -> Iterator[Examples]:
            for rows in batches_in_order(self.count, batch_size):
                yield take(self._examples, rows)
                context.report()

        sums = self._pooling.sums(params, state, batches())
        means = {name: _weighted_mean(pairs) for name, pairs in means_and_weights.items()}
        metrics = metric_names(means)
        counts = zip(metrics, covered.values(), strict=True)
        in_part = {name: examples for name, examples in counts if 0 < examples < self.count}
        return Evaluation(self.count, metrics, metric_examples=in_part, sums=sums)

    def _measure(self, params: Tree, state: Tree, batch: Examples) -> Mapping[str, Any]:
        if self._metrics is not None:
            return self._metrics(*arguments(params, state, batch))
        loss, _ = self._loss(params, state, batch, jax.random.key(0))
        return {"loss": loss}

    def _bytes_per_example(self, params: Tree, state: Tree) -> int:
        """Return the bytes per example of the inputs or of the largest intermediate array, whichever is larger."""
        if self._example_bytes is None:
            batch = take(self._examples, slice(2))
            program = jax.make_jaxpr(self._measure)(params, state, batch)
            input_bytes = sum(column.nbytes for column in jax.tree.leaves(batch))
            self._example_bytes = max([input_bytes, *_result_sizes(program)]) // count("test", batch)
        return self._example_bytes


def _weighted_mean(pairs: list[tuple[Any, Any]]) -> float:
    """Return the weighted mean of (mean, weight) pairs in float64, or NaN if all weights are 0.

    Pairs with a weight of 0 are skipped, because their mean is NaN.
    """
    numbers = [(float(mean), float(weight)) for mean, weight in pairs if weight]
    if not numbers:
        return math.nan
    return sum(mean * weight for mean, weight in numbers) / sum(weight for _, weight in numbers)


def _result_sizes(program: Any) -> Iterator[int]:
    """Yield the bytes of each intermediate array of a jaxpr, and of the jaxprs in it."""
    jaxpr = getattr(program, "jaxpr", program)  # A ClosedJaxpr wraps a jaxpr.
    for equation in getattr(jaxpr, "eqns", ()):
        arrays = (variable.aval for variable in equation.outvars if hasattr(variable.aval, "dtype"))
        yield from (array.size * array.dtype.itemsize for array in arrays)
        for parameter in equation.params.values():
            yield from _result_sizes(parameter)
