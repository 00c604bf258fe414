"""Finds out whether a run that has reached its end has trained as it was asked to. Pure.

The evidence is in the stored warnings, so it covers the rounds of earlier controllers and the learners behind
aggregators. The controller has that evidence anyway, so a stop reveals nothing more about a private study's rows.
"""

from collections.abc import Mapping, Sequence

from metisfl.api import WarningDocument
from metisfl.api.warnings import WarningReason
from metisfl.spec import FederationSpec
from metisfl.spec.protocol import AsynchronousSpec
from metisfl.spec.selection import SelectionType
from metisfl.spec.topology import TopologyType
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import failures_in_words


def always_failed(
    spec: FederationSpec, plan: Plan, warnings: Sequence[WarningDocument], contributions: Mapping[str, int]
) -> str:
    """Return the problem of the fault LearnerAlwaysFailed, or an empty text.

    `contributions` has the number of versions to which each learner has contributed. A learner that was only absent,
    whose site has refused the task, or that is no member any more, has not failed.
    """
    if not _needs_every_learner(spec, plan):
        return ""
    reasons = {WarningReason.TASK_FAILED, WarningReason.UPDATE_REFUSED}
    if spec.protocol.asynchronous_or_default.max_staleness is not None:
        reasons.remove(WarningReason.UPDATE_REFUSED)  # The updates of a learner that is only slow are refused too.
    # Only an aggregator knows whether the learners of its group have contributed.
    without_update = {each.learner for each in warnings if each.reason == WarningReason.NEVER_CONTRIBUTED}

    failures = {}
    for warning in warnings:
        # Secret participants have no names, and the task for the initial model has no round.
        is_failed_training = warning.reason in reasons and warning.learner and warning.last_round
        if not is_failed_training:
            continue
        learner, _, member = warning.learner.partition("/")
        lacks_update = warning.learner in without_update if member else learner not in contributions
        if lacks_update and plan.may_return(learner):
            failures[warning.learner] = warning.message
    if not failures:
        return ""
    who = "a learner has" if len(failures) == 1 else f"{len(failures)} learners have"
    return (
        f"{who} failed in every training task, so the model was trained without the examples there "
        f"({failures_in_words(failures)}); repair the code or the data"
    )


def _needs_every_learner(spec: FederationSpec, plan: Plan) -> bool:
    """Return whether the spec asks for a model of all learners."""
    protocol = spec.protocol.member
    has_lower_quorum = not isinstance(protocol, AsynchronousSpec) and protocol.quorum_percent < 100
    starts_with_fewer = (spec.selection.min_learners or plan.expected_learners) < plan.expected_learners
    takes_a_sample = spec.selection.type is not SelectionType.ALL or plan.over_select > 0
    return not (has_lower_quorum or starts_with_fewer or takes_a_sample or spec.aggregation.properties.robust)


def never_changed(
    spec: FederationSpec, rounds: int, warnings: Sequence[WarningDocument], contributions: Mapping[str, int]
) -> str:
    """Return the problem of the fault ModelNeverChanged for a run with so many committed rounds, or an empty text."""
    # In a swarm, the learner that merges compares the versions, because the controller cannot read them.
    is_swarm = spec.topology.type is TopologyType.SWARM
    unchanged_rounds = 0
    rounds_without_step = {}
    for warning in warnings:
        if warning.reason == WarningReason.MODEL_UNCHANGED and bool(warning.learner) == is_swarm:
            unchanged_rounds += warning.rounds
        elif warning.reason == WarningReason.NO_STEP_TAKEN:
            rounds_without_step[warning.learner] = warning.rounds

    # Noise, rounding and running statistics change a model that nobody trains, and encryption hides that it stays.
    nobody_has_stepped = bool(contributions) and all(
        rounds_without_step.get(learner, 0) >= count for learner, count in contributions.items()
    )
    if unchanged_rounds < rounds and not nobody_has_stepped:
        return ""
    return (
        "no round of training has changed the model's weights; check the learning rate, that the optimizer takes "
        "steps, and that train() returns the new weights"
    )
