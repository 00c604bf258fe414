"""Learners that join no controller, in simulations and in commands such as `metisfl check`."""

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
from metisfl_learner.layout_flags import LayoutFlags
from metisfl_learner.learner import LearnerContext, PartitionPlace
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tasks.execution import PreparedLearner, context_of
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Stores, UpdateEncoder


class LocalTerms:
    """The terms that the controller of a new federation gives its learners, without masks and keys.

    `stable_split` and `layout_flags` are for a simulation that continues a stored one: see `Terms`.
    """

    def __init__(
        self,
        federation: Federation,
        partitions: PartitionPlan,
        uid: str = "",
        *,
        stable_split: bool = True,
        layout_flags: LayoutFlags | None = None,
    ) -> None:
        spec = federation.spec
        self._stable_split = stable_split
        self._layout_flags = layout_flags
        self._sources = Sources.on_one_machine(spec, partitions)
        self._common = common_terms(spec)
        self._common.federation = federation.metadata.name
        self._common.federation_uid = uid
        # A simulation's spec leaves the masks out. They still allow shared noise, and decide how updates are encoded.
        self._transport = transport_of(spec)
        if spec.secure_aggregation is not None and self._common.differential_privacy.colluders:
            self._common.secure_aggregation.min_contributors = spec.secure_aggregation.min_contributors
        self._of_group: dict[str, Terms] = {}

    def of(self, group: str, ordinal: int) -> Terms:
        """Return the terms of the learner with this ordinal in a group."""
        # A simulation asks for each task, so only the first learner of a group gets a whole response to a Join.
        if group not in self._of_group:
            self._of_group[group] = self._joined(group, ordinal)
        terms = self._of_group[group]

        sources = self._sources
        partition = terms.partition
        if not terms.evaluator:
            partition = PartitionPlace(sources.plan.index(group, ordinal), partition.count)
        places = {name: (place.index, place.count) for name, place in sources.partitions(group, ordinal).items()}
        return replace(terms, learner_id=f"{group}-{ordinal}", partition=partition, source_partitions=places)

    def _joined(self, group: str, ordinal: int) -> Terms:
        terms = Terms.of(join_response(self._common, self._sources, group, ordinal))
        # A learner that stands in for an external site reads this machine's files, so nothing is unclear about them.
        terms = replace(terms, transport=self._transport, secure_aggregation=None, encryption=None, possibly_shared=())
        return replace(terms, stable_split=self._stable_split, layout_flags=self._layout_flags or terms.layout_flags)


def local_context(terms: Terms, parameters: Mapping[str, str], state_dir: Path | None = None) -> LearnerContext:
    """Return the context of a local learner, whose training is reproducible. `parameters` override those of the terms.
    Its tables use their own statistics, unless the terms have some."""
    log = logs.logger("metisfl_learner", learner=terms.learner_id)
    tables = TableAccess(terms.table, terms.statistics, terms.evaluator, alone=not terms.statistics, reports_units=True)
    if parameters:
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


def local_answer(question: str, needed: StatisticsNeeded, terms: Terms, folder: Path) -> bytes:
    """Return a local learner's words for a question about its table. `folder` records the privacy budget.

    Raises FatalError and ValueError.
    """
    log = logs.logger("metisfl_learner", learner=terms.learner_id)
    gate = Gate(budgets=Budgets(folder))
    gate.accept(terms, log)
    gate.accept_persons_in_sums(terms, needed.persons)
    sums_gate = gate.begin_sums(terms, needed.contribution.rows, log, needed.warnings, varies=needed.varies)
    return sums_gate.release_answer(question, needed.contribution.answer(question)).words().tobytes()
