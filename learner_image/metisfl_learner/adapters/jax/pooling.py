"""Pooled metrics from the user's function `predict`."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

import jax
import numpy as np

from metisfl_learner.adapters.jax.examples import Examples
from metisfl_learner.adapters.jax.loss import arguments
from metisfl_learner.adapters.jax.weights import Tree
from metisfl_learner.adapters.logits import add_outputs
from metisfl_learner.pooling import PooledMetrics


class Pooling:
    """Computes the sums of pooled metrics. Raises ValueError for unknown names, and for names without `predict`."""

    def __init__(self, names: Iterable[str], predict: Callable[..., Any] | None) -> None:
        self._names = PooledMetrics(names).names
        if self._names and predict is None:
            raise ValueError(
                "pooled_metrics needs predict(params, *batch), which returns the outputs and the targets. So does "
                "differentialPrivacy.metrics Private"
            )
        self._predict = jax.jit(predict) if predict and self._names else None

    def sums(self, params: Tree, state: Tree, batches: Iterable[Examples]) -> Mapping[str, Any]:
        """Run `predict` on the batches, and return the sums from which the controller computes the pooled metrics."""
        pooled = PooledMetrics(self._names)
        if self._predict is None:
            return {}
        for batch in batches:
            outputs, targets = self._predict(*arguments(params, state, batch))
            add_outputs(pooled, np.asarray(outputs), np.asarray(targets))
        return pooled.sums
