"""Averages updates with the engine, and in exact arithmetic."""

from collections.abc import Sequence

import numpy as np
from hypothesis import settings

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout
from metisfl_controller.aggregation.rule import Staged
from metisfl_controller.aggregation.rules.fedavg import FedAvg
from tests.support.health_checks import WITH_FIXTURES

FAST = settings(max_examples=25, deadline=None, suppress_health_check=WITH_FIXTURES)


def exact_mean(models: Sequence[np.ndarray], weights: Sequence[float]) -> np.ndarray:
    """Σ w·m / Σ w in float64; the order of summing is the only freedom the kernels have."""
    stacked = np.stack(models).astype(np.float64)
    return np.average(stacked, axis=0, weights=np.array(weights, np.float64))


def summation_bound(models: Sequence[np.ndarray]) -> np.ndarray:
    """What the docstrings of fold and FedAvg allow, twice, as the oracle rounds as well."""
    magnitude = np.abs(np.stack(models).astype(np.float64)).max(axis=0)
    return magnitude * 2 * (len(models) + 2) * 2.0**-53


def staged(encoding: Encoding, model: np.ndarray, weight: float) -> Staged:
    return Staged(encoding.encode(encoding.layout.pack({"t": model})), weight)


def average(models: Sequence[np.ndarray], weights: Sequence[float]) -> np.ndarray:
    encoding = Encoding(Layout.of({"t": models[0]}), Codec.FLOAT32)
    rule = FedAvg(encoding)
    rule.fold([staged(encoding, model, weight) for model, weight in zip(models, weights, strict=True)])
    return encoding.layout.views(rule.finish())["t"]
