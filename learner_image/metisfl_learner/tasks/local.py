"""Learners that join no controller, in simulations and in commands such as `metisfl check`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from metisfl import logs
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.federation.terms import common_terms, join_response, transport_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.wire.transport import Transport
from metisfl_learner.learner import LearnerContext
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tasks.execution import PreparedLearner, context_of
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Stores, UpdateEncoder


class LocalTerms:
    """The terms that the controller of a new federation gives its learners, without masks and keys."""

    def __init__(self, federation: Federation, partitions: PartitionPlan, uid: str = "") -> None:
        spec = federation.spec
        self._sources = Sources.on_one_machine(spec, partitions)
        self._common = common_terms(spec)
        self._common.federation = federation.metadata.name
        self._common.federation_uid = uid
        # A simulation's spec leaves the masks out. They still allow shared noise, and decide how updates are encoded.
        self._transport = transport_of(spec)
        if spec.secure_aggregation is not None and self._common.differential_privacy.colluders:
            self._common.secure_aggregation.min_contributors = spec.secure_aggregation.min_contributors

    def of(self, group: str, ordinal: int) -> Terms:
        """Return the terms of the learner with this ordinal in a group."""
        terms = Terms.of(join_response(self._common, self._sources, group, ordinal))
        # A learner that stands in for an external site reads this machine's files, so nothing is unclear about them.
        return replace(terms, transport=self._transport, secure_aggregation=None, encryption=None, possibly_shared=())


def local_context(terms: Terms, parameters: Mapping[str, str], state_dir: Path | None = None) -> LearnerContext:
    """Return the context of a local learner, whose training is reproducible, and whose tables use their own statistics.
    `parameters` override those of the terms."""
    log = logs.logger("metisfl_learner", learner=terms.learner_id)
    tables = TableAccess(terms.table, evaluator=terms.evaluator, alone=True)
    # All learners get these parameters, so a file that they name is not a site's own.
    terms = replace(terms, parameters={**terms.parameters, **parameters})
    return context_of(terms, log, tables, state_dir=state_dir, fixed_seeds=True, parameters={})


def without_codec(prepared: PreparedLearner) -> PreparedLearner:
    """Return the same learner for results that are not sent: the first buffer of each is the trained model."""
    lossless = Transport(control=prepared.encoder.downloads.control is not None)
    return replace(prepared, encoder_for=lambda layout: UpdateEncoder(lossless, layout, Stores()))


def local_steps(task: pb.Task, prepared: PreparedLearner, charged: tuple[Terms, Path] | None = None) -> TaskSteps:
    """Return the steps of a task for a local learner, which has no site policy. Raises FatalError.

    `charged` has the terms and the folder that records the privacy budget. Only `TaskSteps.charge` needs it.
    """
    log = prepared.context.logger
    if charged is None:
        return TaskSteps(task, prepared, Gate(), log)
    terms, folder = charged
    gate = Gate(budgets=Budgets(folder))
    gate.accept(terms, log)
    return TaskSteps(task, prepared, gate, log)
