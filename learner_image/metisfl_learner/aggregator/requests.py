"""Turns the tasks of an aggregator's parent into requests for its group. Pure: the time is an argument."""

import numpy as np
import xxhash

from metisfl.api.requests import RoundRequest
from metisfl.wire.tensor_files import pieces
from metisfl.wire.training import TrainingSettings
from metisfl_learner.learner import TrainingTask, Weights

RESERVE_FRACTION = 0.1
RESERVE_SECONDS = 4.0
"""The time by which a group's round closes before its parent's: the larger of these two, but at most half of the time
that is left.

In it, the group removes masks and commits the mean, and the aggregator reads and encodes it.
"""

PARENT_ATTEMPTS = 3
"""Number of deadlines for which a parent waits for a quorum."""

MIN_OVERTIME_SECONDS = 1800.0
"""The least time that a group's round may run past its deadline. It applies to tasks that have no deadline, or arrive
shortly before it."""


def training_request(
    federation_uid: str, weights: Weights, task: TrainingTask, now: float, *, evaluate: bool
) -> RoundRequest:
    """Return the request for a round of the group. Its id is the same for the same training, also after a restart, so
    that the group does not repeat it. With protocol Asynchronous, trainings from one version differ only in their
    seed."""
    settings = TrainingSettings.of(task)
    plan = task.privacy_plan
    seconds_left = 0.0 if task.deadline is None else task.deadline - now
    return RoundRequest(
        id=f"{federation_uid}/{task.round}/{_digest(weights, settings.message().SerializeToString())}",
        evaluate=evaluate,
        deadline_seconds=_group_seconds(task.deadline, now),
        # The group must not give up first: its parent would take that for a failure, and continue without it.
        overtime_seconds=max(PARENT_ATTEMPTS * seconds_left, MIN_OVERTIME_SECONDS),
        round=task.round,
        max_rounds=task.max_rounds,
        explicit_settings=list(task.explicit_settings),
        uncertain_settings=list(task.uncertain_settings),
        planned_rounds=None if plan is None else plan.rounds,
        divergences=None if plan is None else np.array(plan.divergences, "<f8").tobytes().hex(),
        **settings.arguments(),
    )


def evaluation_request(weights: Weights, deadline: float | None, now: float) -> RoundRequest:
    return RoundRequest(id=f"evaluate/{_digest(weights)}", train=False, deadline_seconds=_group_seconds(deadline, now))


def _group_seconds(deadline: float | None, now: float) -> float | None:
    """Return the group's part of the time until the aggregator's deadline."""
    if deadline is None:
        return None
    seconds_left = max(deadline - now, 1.0)
    reserve_seconds = max(RESERVE_FRACTION * seconds_left, RESERVE_SECONDS)
    return seconds_left - min(reserve_seconds, seconds_left / 2)


def _digest(weights: Weights, settings: bytes = b"") -> str:
    digest = xxhash.xxh3_128(settings)
    for name, array in weights.items():
        digest.update(name.encode())
        for piece in pieces(array):
            digest.update(piece.data)
    return digest.hexdigest()
