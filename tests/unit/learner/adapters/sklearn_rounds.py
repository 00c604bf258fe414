"""Builds tasks for scikit-learn's learners, and averages their results."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from metisfl_learner import TrainingTask


def task(number: int = 1, **changes: Any) -> TrainingTask:
    given = {"epochs": 2, "batch_size": 32, "learning_rate": 0.1, "seed": number}
    return TrainingTask(round=number, **{**given, **changes})


def average(results: Sequence[Any]) -> dict[str, Any]:
    sizes = [result.examples for result in results]
    names = results[0].weights
    return {name: np.average([r.weights[name] for r in results], axis=0, weights=sizes) for name in names}
