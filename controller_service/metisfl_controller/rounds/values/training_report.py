"""The report that a learner sends with its update."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace


@dataclass(frozen=True)
class TrainingReport:
    """A learner's report about one training: the size of its data, the number of optimiser steps, and their time in
    seconds."""

    examples: int = 0
    batches: int = 0
    seconds: float = 0.0
    metrics: Mapping[str, float] = field(default_factory=dict)
    metrics_for_means: Mapping[str, float] = field(default_factory=dict, kw_only=True)
    """Metrics that must neither be stored nor shown for this learner."""
    undefined_metrics: tuple[str, ...] = field(default=(), kw_only=True)
    """The names of the metrics that were not finite."""
    metric_examples: Mapping[str, int] = field(default_factory=dict, kw_only=True)
    """The weights of metrics that cover only some of the examples."""
    used_examples: int = field(default=0, kw_only=True)
    """The number of different examples in the steps; 0 if the learner has not sent it."""
    attestation: bytes = field(default=b"", kw_only=True)
    """With identity keys: the learner's signature of what it was told (`metisfl.secure_aggregation.identities`)."""
    step_size: float = field(default=0.0, kw_only=True)
    """The step size of a gradient with shared noise: see `SharedStep.step_size`."""

    def combined_with(self, later: TrainingReport) -> TrainingReport:
        """Return the `later` report with the batches and seconds of both, for a learner with several updates in a
        version.
        """
        return replace(later, batches=self.batches + later.batches, seconds=self.seconds + later.seconds)
