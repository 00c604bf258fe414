"""Learners that join no controller, in simulations and in commands such as `metisfl check`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from metisfl import logs
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.federation.terms import differential_privacy_of, is_plain_mean, table_of, trained_on, transport_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.spec.studies import analyses_json
from metisfl.wire.transport import Transport
from metisfl_learner.compat.layout_flags import LayoutFlags
from metisfl_learner.learner import LearnerContext, PartitionPlace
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
        layout_flags = LayoutFlags.of_new_federation(plain_mean=is_plain_mean(spec))
        self._partitions = partitions
        self._sources = Sources(spec, partitions, on_one_machine=True)
        self._groups: dict[str, Terms] = {}
        for group in spec.learner_groups:
            privacy = None if group.evaluates_only else differential_privacy_of(spec.differential_privacy)
            self._groups[group.name] = Terms(
                learner_id="",
                federation=federation.metadata.name,
                federation_uid=uid,
                earlier_uids=(),
                parameters={**spec.learner.parameters, **group.parameters},
                partition=PartitionPlace(0, 1),
                evaluator=group.evaluates_only,
                transport=transport_of(spec),
                secure_aggregation=None,
                differential_privacy=privacy,
                seed=spec.training.seed,
                table=table_of(spec),
                analyses=analyses_json(spec.analyses),
                trained_on=trained_on(spec, group.name),
                layout_flags=layout_flags,
            )

    def of(self, group: str, ordinal: int) -> Terms:
        """Return the terms of the learner with this ordinal in a group."""
        terms = self._groups[group]
        plan = self._partitions
        partition = terms.partition if terms.evaluator else PartitionPlace(plan.index(group, ordinal), plan.count)
        source_partitions = {
            name: (place.index, place.count) for name, place in self._sources.partitions(group, ordinal).items()
        }
        return replace(terms, learner_id=f"{group}-{ordinal}", partition=partition, source_partitions=source_partitions)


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
