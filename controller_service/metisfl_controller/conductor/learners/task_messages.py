"""Converts tasks to messages of the wire protocol."""

from dataclasses import replace

from metisfl.federation.terms import training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.federation import Federation, FederationSpec
from metisfl.spec.training import TrainingSpec
from metisfl_controller.rounds.messages import Dispatch
from metisfl_controller.rounds.plan import evaluates_unrounded
from metisfl_controller.rounds.values.tasks import Kind
from metisfl_controller.state.records import Outcome

_KINDS = {
    Kind.INITIALISE: pb.TASK_KIND_INITIALISE,
    Kind.TRAIN: pb.TASK_KIND_TRAIN,
    Kind.EVALUATE: pb.TASK_KIND_EVALUATE,
}


def task_message(dispatch: Dispatch, spec: FederationSpec, now: float) -> pb.Task:
    """Return the message that sends a task to its learner. The deadline in it is counted from `now`."""
    task = dispatch.task
    training = training_of(spec.training, seed=dispatch.round if dispatch.seed is None else dispatch.seed)
    if dispatch.steps:
        training = replace(training, steps=dispatch.steps)

    # With overlapping rounds, a task also carries the training settings of the next round.
    overlaps_rounds = task.kind is Kind.TRAIN and spec.protocol.synchronous_or_default.overlap
    announces_next_round = overlaps_rounds and dispatch.round < spec.termination.max_rounds
    return pb.Task(
        task_id=str(task),
        kind=pb.TASK_KIND_RESEND if dispatch.resend else _KINDS[task.kind],
        round=dispatch.round,
        model_version=task.base_version,
        evaluate=dispatch.evaluate,
        training=training.message() if task.kind is Kind.TRAIN else None,
        next_training=training_of(spec.training, seed=dispatch.round + 1).message() if announces_next_round else None,
        deadline_seconds=0.0 if dispatch.deadline is None else max(0.001, dispatch.deadline - now),
        # Behind an aggregator, the parent decides the number of rounds.
        max_rounds=spec.termination.max_rounds if spec.parent is None else 0,
        explicit_settings=spec.training.explicit_fields if task.kind is Kind.TRAIN else (),
        local_baseline=spec.evaluation.local_baseline,
        continues=dispatch.continues,
        unrounded=dispatch.may_be_final and evaluates_unrounded(spec),
    )


def uncertain_settings(federation: Federation) -> list[str]:
    """Return the fields of `spec.training` whose defaults cannot be told from values that the user has written.

    Kubernetes fills in defaults, and the operator leaves them out again. It always gives the federation a namespace.
    """
    filled_in = TrainingSpec().model_dump(exclude_none=True)
    return list(filled_in) if federation.metadata.namespace else []


def stop_message(outcome: Outcome) -> pb.Task:
    return pb.Task(kind=pb.TASK_KIND_STOP, reason=f"{outcome.state}: {outcome.message}")
