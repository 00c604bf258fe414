"""Tries the user's rule and selection for `metisfl check`, with made-up rounds."""

from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions import Aggregation, Candidate, Update, Weights
from metisfl.extensions.instructions import ValuesNotSent, has_instructions, instruction_for, instructs
from metisfl.extensions.loading import AGGREGATION, SELECTION, load
from metisfl.extensions.results import aggregate_into, selected, write_named_models
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.custom import CustomAggregationSpec, CustomSelectionSpec
from metisfl.wire.layout import Buffer, Layout, is_float
from metisfl.wire.values import decode_values

ROUNDS = 2
"""The number of made-up rounds. The second one gets the rule's state from the first."""

_MAX_UPDATES = 10


def learner_names(spec: FederationSpec) -> list[str]:
    """Return the names of the learners that train, in the order in which the user's code gets them."""
    groups = sorted(spec.training_groups, key=lambda group: group.name)
    return [f"{group.name}-{ordinal}" for group in groups for ordinal in range(group.size)]


def first_instruction(spec: FederationSpec, learner: str) -> pb.Instruction | None:
    """Return what the user's rule tells a learner in round 1, if it instructs learners. Raises ExtensionError."""
    custom = spec.aggregation.custom
    if custom is None or not has_instructions(spec.aggregation):
        return None
    return instruction_for(learner, load(AGGREGATION, custom), custom, 0, {}, {})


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
    rule_class = load(AGGREGATION, spec)
    sent_values = decode_values(report.values) if instructs(rule_class) else ValuesNotSent()
    updates = []
    for number, learner in enumerate(learners[: max(spec.min_updates, _MAX_UPDATES)]):
        factor = 1 + number / 10
        scaled = {name: _read_only_floats(values * factor) for name, values in change.items()}
        updates.append(
            Update(
                learner, scaled, float(report.examples), report.examples, report.batches, metrics, values=sent_values
            )
        )

    state: dict[str, Any] = {}
    models: dict[str, Weights] = {}
    for round in range(1, ROUNDS + 1):
        rule = rule_class(spec.parameters, round, spec.seed)
        rule.state = {name: value.copy() for name, value in state.items()}
        if instructs(rule_class):
            rule.models = models
        aggregate_into({name: np.empty_like(before[name]) for name in trainable}, rule, model, updates)
        state = {name: np.array(value) for name, value in rule.state.items()}
        models = _named_models(rule, model)
        for index, update in enumerate(updates):
            instruction = instruction_for(update.learner, rule_class, spec, round, state, models)
            updates[index] = replace(update, model=instruction.model or None)
    return len(updates)


def try_selection(spec: CustomSelectionSpec, learners: list[str], examples: int) -> list[str]:
    """Run the user's selection, and return the learners that it chooses for the first round.

    Every learner is given this number of `examples`. Raises ExtensionError.
    """
    policy = load(SELECTION, spec)(spec.parameters, 1, spec.seed)
    candidates = [Candidate(learner, examples) for learner in learners]
    count = min(spec.learners, len(candidates))
    return [candidate.learner for candidate in selected(policy, candidates, count)]


def _named_models(rule: Aggregation, model: Weights) -> dict[str, Weights]:
    """Return checked copies of the rule's named models. Raises ExtensionError."""
    models: dict[str, Weights] = {}
    write_named_models(
        rule, model, lambda name: models.setdefault(name, {key: np.empty_like(each) for key, each in model.items()})
    )
    return models


def _read_only_floats(values: NDArray[Any]) -> NDArray[Any]:
    """Return a read-only copy of an array, in the dtype that aggregation rules compute in."""
    copy = np.array(values, np.float64 if values.dtype == np.float64 else np.float32)
    copy.flags.writeable = False
    return copy
