"""The weights w_k of learners' updates in the mean Σ w_k · x_k / Σ w_k.

There is one pure function for each value of `spec.aggregation.weighting`. All return positive, finite numbers.
"""

from collections.abc import Callable, Mapping

from metisfl.spec.aggregation import Weighting
from metisfl_controller.rounds.values.training_report import TrainingReport

Weigh = Callable[[TrainingReport], float]


def training_examples(report: TrainingReport) -> float:
    """Weigh an update by the size of its learner's training data (FedAvg, arXiv 1602.05629)."""
    return float(report.examples)


def completed_batches(report: TrainingReport) -> float:
    """Weigh an update by its number of optimiser steps, so that learners that had time for more steps count more."""
    return float(report.batches)


def participants(report: TrainingReport) -> float:
    """Give every update the weight 1, whatever the size of its learner's data."""
    return 1.0


WEIGHTINGS: Mapping[Weighting, Weigh] = {
    Weighting.TRAINING_EXAMPLES: training_examples,
    Weighting.COMPLETED_BATCHES: completed_batches,
    Weighting.PARTICIPANTS: participants,
}
