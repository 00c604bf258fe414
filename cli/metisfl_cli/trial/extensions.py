"""Tries the user's rule and selection for `metisfl check`, with made-up rounds."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions import Candidate, Update
from metisfl.extensions.loading import AGGREGATION, SELECTION, load
from metisfl.extensions.results import aggregate_into, selected
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.custom import CustomAggregationSpec, CustomSelectionSpec
from metisfl.wire.layout import Buffer, Layout, is_float

ROUNDS = 2
"""The number of made-up rounds. The second one gets the rule's state from the first."""

_MAX_UPDATES = 10


def learner_names(spec: FederationSpec) -> list[str]:
    """Return the names of the learners that train, in the order in which the user's code gets them."""
    groups = sorted(spec.training_groups, key=lambda group: group.name)
    return [f"{group.name}-{ordinal}" for group in groups for ordinal in range(group.size)]


def try_rule(
    spec: CustomAggregationSpec,
    learners: list[str],
    layout: Layout,
    initial: Buffer,
    trained: Buffer,
    report: pb.TrainingReport,
) -> int:
    """Run the user's rule on made-up updates, and return their number in a round. Raises ExtensionError.

    Each update is another multiple of one learner's change, because a rule may divide by their differences.
    """
    before = layout.views(initial)
    after = layout.views(trained)
    trainable = [tensor.name for tensor in layout.tensors if tensor.trainable and is_float(before[tensor.name].dtype)]
    model = {name: _read_only_floats(before[name]) for name in trainable}
    change = {name: after[name].astype(values.dtype) - values for name, values in model.items()}

    metrics = {metric.name: metric.value for metric in report.metrics}
    updates = []
    for number, learner in enumerate(learners[: max(spec.min_updates, _MAX_UPDATES)]):
        factor = 1 + number / 10
        scaled = {name: _read_only_floats(values * factor) for name, values in change.items()}
        updates.append(Update(learner, scaled, float(report.examples), report.examples, report.batches, metrics))

    state: dict[str, Any] = {}
    for round in range(1, ROUNDS + 1):
        rule = load(AGGREGATION, spec)(spec.parameters, round, spec.seed)
        rule.state = state
        aggregate_into({name: np.empty_like(before[name]) for name in trainable}, rule, model, updates)
        state = {name: np.array(value) for name, value in rule.state.items()}
    return len(updates)


def try_selection(spec: CustomSelectionSpec, learners: list[str], examples: int) -> list[str]:
    """Run the user's selection, and return the learners that it chooses for the first round.

    Every learner is given this number of `examples`. Raises ExtensionError.
    """
    policy = load(SELECTION, spec)(spec.parameters, 1, spec.seed)
    candidates = [Candidate(learner, examples) for learner in learners]
    count = min(spec.learners, len(candidates))
    return [candidate.learner for candidate in selected(policy, candidates, count)]


def _read_only_floats(values: NDArray[Any]) -> NDArray[Any]:
    """Return a read-only copy of an array, in the dtype that aggregation rules compute in."""
    copy = np.array(values, np.float64 if values.dtype == np.float64 else np.float32)
    copy.flags.writeable = False
    return copy
