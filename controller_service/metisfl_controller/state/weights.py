"""Attributes the newest model version to the learners whose updates have made it. Pure.

The update of learner k enters its version with the factor c_k = s_k · p_k / Σ p, where p_k is its weight, the
sum is over the version's updates, and s_k is the scale that protocol Asynchronous gives it. `Blend` says how these
factors become shares of the model. Clipping, FedNova's normalisation and a server optimiser change the length of
updates, and are not part of their weights.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto
from operator import attrgetter
from typing import NamedTuple

from metisfl.spec import FederationSpec
from metisfl.spec.aggregation_rules import PROPERTIES, AggregationRule
from metisfl.spec.protocol import AsynchronousSpec
from metisfl_controller.aggregation.optimizers.choice import step_of
from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.policies.weighting import WEIGHTINGS, Weigh, training_examples
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.records import RoundRecord, TaskWeight

_SMALLEST_UNIT = 1e-100


class Blend(Enum):
    """How a version is made from updates."""

    ROUND = auto()
    """A version is the mean of one round's models, so a learner's share is c_k."""

    LATEST = auto()
    """A version is the mean of each learner's latest model (FedRec), so a share is proportional to the latest s_k ·
    p_k."""

    MIXED = auto()
    """A version is (1 − c_k) · previous version + c_k · model (FedAsync), so it reduces all earlier shares. The initial
    model has the rest."""

    SUMMED = auto()
    """A version is the initial model plus all updates (balanced steps, FedBuff), so a share follows the sum of all
    c_k."""


@dataclass(frozen=True)
class Weighing:
    """How a federation weighs its updates."""

    blend: Blend = Blend.ROUND
    weigh: Weigh = training_examples
    is_known: bool = True
    """False if the values of the updates decide how much each counts, as with a robust rule or a user's own."""

    scale: Callable[[int], float] | None = None
    """The scale of an update by its staleness, for rounds of releases that did not store it. None with rounds."""

    @property
    def is_asynchronous(self) -> bool:
        return self.scale is not None

    @classmethod
    def of(cls, spec: FederationSpec) -> Weighing:
        """Return how a federation with this spec weighs its learners' updates."""
        rule = spec.aggregation.rule
        protocol = spec.protocol.member
        is_known = not PROPERTIES[rule].robust and rule is not AggregationRule.CUSTOM
        weighing = cls(Blend.ROUND, WEIGHTINGS[spec.aggregation.weighting], is_known)
        if isinstance(protocol, AsynchronousSpec):
            buffering = Buffering.of(protocol)
            mixes_models = not spec.needs_updates and step_of(spec.aggregation.server_optimizer) is None
            weighing = replace(
                weighing,
                blend=Blend.MIXED if mixes_models else Blend.SUMMED,
                scale=lambda staleness: buffering.mixing * buffering.weight(staleness),
            )
        if rule is AggregationRule.FED_REC:
            return replace(weighing, blend=Blend.LATEST)
        return weighing


class Contributor(NamedTuple):
    """What is known of a learner from its committed updates."""

    last_version: int
    versions: int
    """The number of versions that it has contributed to."""

    examples: int
    """The number of examples behind its latest update."""

    weight: float
    """The weight of its latest update by `spec.aggregation.weighting`."""

    most_examples: int
    """The largest number of examples behind any of its updates."""


class _Update(NamedTuple):
    learner: str
    due_weight: float
    """The update's weight by `spec.aggregation.weighting`."""

    weight: float
    scale: float


class ModelWeights:
    """Computes each learner's share of the model from the committed rounds, which it receives in order.

    The work for a round depends only on the number of its updates.
    """

    def __init__(self, weighing: Weighing) -> None:
        self.weighing = weighing
        self.newest: RoundRecord | None = None
        """The newest round that has contributors. Rounds with secret participants have none."""
        self.version = 0
        """The version of the last round that was added."""
        self.contributors: dict[str, Contributor] = {}
        self.total_steps = 0.0
        """The number of synchronous rounds that all updates are worth, which is usually the sum of their c_k."""
        self._total_steps_at = {0: 0.0}
        self._federation = ""
        self._factor_sums: defaultdict[str, float] = defaultdict(float)
        self._parts: dict[str, float] = {}
        """Each learner's part of the newest version, as a multiple of `_unit`."""
        self._unit = 1.0

    def add(self, record: RoundRecord) -> None:
        """Update the learners' shares with the next committed round."""
        self.version = record.version
        if not record.contributed:
            return
        self.newest = record
        self._start_again_if_adopted(record)

        updates = list(self._updates(record))
        total = sum(update.weight for update in updates) or 1.0
        # The factors of a version add up to at most 1: see `aggregation/rules/mean.py`.
        total = max(total, sum(update.scale * update.weight for update in updates))

        if self.weighing.blend is Blend.ROUND:
            self._parts = {}
        for update in updates:
            self._add_to_shares(update, factor=update.scale * update.weight / total)
        if self.weighing.is_asynchronous:
            self._total_steps_at[record.version] = self.total_steps

        # A learner with several updates in this round counts once, with the weight of the last one.
        due_weights = {update.learner: update.due_weight for update in updates}
        for learner, weight in due_weights.items():
            earlier = self.contributors.get(learner)
            versions = earlier.versions + 1 if earlier else 1
            examples = record.contributed[learner].examples
            most_examples = max(examples, earlier.most_examples if earlier else 0)
            self.contributors[learner] = Contributor(
                last_version=record.version,
                versions=versions,
                examples=examples,
                weight=weight,
                most_examples=most_examples,
            )

    def work(self, version: int) -> float:
        """Return the number of synchronous rounds that the training up to a version is worth."""
        if not self.weighing.is_asynchronous:
            return version
        return self._total_steps_at.get(version, self.total_steps)

    def shares(self) -> Mapping[str, float]:
        """Each learner's share of the newest version, from 0 to 1. Learners without a share may be missing."""
        if self.weighing.blend is Blend.MIXED:
            return {learner: part * self._unit for learner, part in self._parts.items()}
        if self.weighing.blend is Blend.SUMMED:
            return self.shares_of_run()
        return _normalised(self._parts)

    def shares_of_run(self) -> Mapping[str, float]:
        """Return each learner's share of the weight of all updates so far."""
        return _normalised(self._factor_sums)

    def due_shares(self) -> Mapping[str, float]:
        """The share that each contributor would have in a round with all of them."""
        return _normalised({learner: contributor.weight for learner, contributor in self.contributors.items()})

    def _start_again_if_adopted(self, record: RoundRecord) -> None:
        """Reset the shares if the round is the first one of a federation that has adopted another one's state.

        That federation takes over the model, but not the models of the earlier learners.
        """
        federation = TaskId.parse(record.tasks[0]).federation if record.tasks else self._federation
        if federation != self._federation:
            self._federation = federation
            self._factor_sums.clear()
            self._parts = {}

    def _updates(self, record: RoundRecord) -> Iterator[_Update]:
        """Yield the weight and the scale with which each update of a round was added."""
        weigh = self.weighing.weigh
        usual_scale = self.weighing.scale
        if usual_scale is None:
            for learner, report in record.contributed.items():
                weight = weigh(report)
                yield _Update(learner, due_weight=weight, weight=weight, scale=1.0)
            return

        # The order must not depend on the order of arrival, which a restart forgets.
        tasks = sorted(map(TaskId.parse, record.tasks), key=attrgetter("base_version", "attempt", "learner"))
        updates_per_learner = Counter(task.learner for task in tasks)
        for task in tasks:
            # The report of a learner with several updates has the sum of their batches.
            report = record.contributed[task.learner]
            report = replace(report, batches=report.batches // updates_per_learner[task.learner])
            task_weight = record.task_weights.get(str(task))
            if task_weight is None:
                staleness = record.version - 1 - task.base_version
                task_weight = TaskWeight(weigh(report), usual_scale(staleness))
            yield _Update(task.learner, due_weight=weigh(report), weight=task_weight.weight, scale=task_weight.scale)

    def _add_to_shares(self, update: _Update, factor: float) -> None:
        """Add an update to its learner's shares. `factor` is c_k, with which it has entered its version."""
        self._factor_sums[update.learner] += factor
        if self.weighing.blend is Blend.MIXED:
            self._reduce_all(1 - factor)
            self._parts[update.learner] = self._parts.get(update.learner, 0.0) + factor / self._unit
        else:
            self._parts[update.learner] = update.scale * update.weight
        # With FedRec, an update replaces only one of the learners' models.
        replaces_one = self.weighing.blend is Blend.LATEST and self.weighing.is_asynchronous
        self.total_steps += factor / len(self._parts) if replaces_one else factor

    def _reduce_all(self, kept: float) -> None:
        """Multiply all shares by `kept`. Only their common unit changes, unless that is about to underflow."""
        self._unit *= kept
        if self._unit < _SMALLEST_UNIT:
            self._parts = {learner: share for learner, share in self.shares().items() if share}
            self._unit = 1.0


def _normalised(parts: Mapping[str, float]) -> dict[str, float]:
    total = sum(parts.values())
    if not total:
        return {}
    return {learner: part / total for learner, part in parts.items()}
