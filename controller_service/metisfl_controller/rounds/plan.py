"""The settings of a Federation that the state machine needs, as plain numbers and functions."""

import math
import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property

from metisfl.faults import Fault
from metisfl.local_baseline import Criterion
from metisfl.secure_aggregation.roster import alias_of
from metisfl.sites.language_models import has_language_model
from metisfl.spec import FederationSpec
from metisfl.spec.best import baseline_criterion
from metisfl.spec.gradient_steps import LEAST_STEPS, planned_steps, steps_of
from metisfl.spec.initial_model import InitialModelSource
from metisfl.spec.protocol import AsynchronousSpec, LateUpdates, SemiSynchronousSpec
from metisfl.spec.termination import MetricSource, PlateauSpec, TargetMetricSpec
from metisfl.spec.training import GradientStepsSpec
from metisfl.spec.transport import CodecName
from metisfl.time_limits import DEADLINE_SECONDS
from metisfl_controller.rounds.policies.parameters import Buffering, Merging, Pacing, Validating
from metisfl_controller.rounds.policies.selection.all import All
from metisfl_controller.rounds.policies.selection.choice import selection_of
from metisfl_controller.rounds.policies.selection.policy import Candidate, Selection
from metisfl_controller.rounds.policies.termination.plateau import Plateau
from metisfl_controller.rounds.policies.termination.target import Target
from metisfl_controller.rounds.policies.weighting import WEIGHTINGS, Weigh, training_examples
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.names import group_of

_EVALUATOR_SECONDS = 60.0
"""How long the end of a run waits by default for an evaluator that is not working."""


@dataclass(frozen=True)
class Plan:
    """The settings that the state machine follows. Times are in seconds."""

    expected_learners: int
    min_learners: int
    quorum_percent: int
    round_deadline: float
    max_rounds: int
    waits_for_work: bool = False
    """Whether `round_deadline` is the default, which is extended while needed learners are working."""

    needs_all_work: bool = False
    """Whether that also holds once a round has its quorum, as in the group of an asynchronous parent."""

    min_updates: int = 1
    """Minimum number of updates for a new version, whatever the quorum."""

    min_contributors: int | None = None
    """The fewest updates whose sum may become known; None without secure aggregation."""

    learners_spend_privacy: bool = False
    """Whether each training costs a part of its learner's privacy budget."""

    sampling_rate: float | None = None
    """The probability of selection Poisson, whose participants are secret; None for other policies."""

    waits_for_deadline: bool = False
    """Whether such a round stays open until its deadline, so that its duration shows nothing."""

    over_select: int = 0
    late_updates: bool = False
    """Whether updates that miss their round count in the next."""

    gradient_steps: GradientStepsSpec | None = None
    """None if all rounds train locally."""

    pacing: Pacing | None = None
    """The settings of protocol SemiSynchronous; None for other protocols."""

    buffering: Buffering | None = None
    """The settings of protocol Asynchronous; None for other protocols."""

    merging: Merging = field(default=Merging(math.inf))
    """How learners take turns to merge. It is only used in a swarm."""

    evaluate_every: int = 1
    all_evaluate: bool = False
    """Whether the learners that are not selected for a round evaluate too."""

    evaluates_initial: bool = True
    """Whether version 0 is evaluated. It is not with private metrics, whose budget allows only a few evaluations."""

    trains_on_rounded: bool = False
    """Whether the metrics from training tasks are those of a rounded model, so that the last version has to be
    evaluated itself even if they are known."""

    max_duration: float | None = None
    max_active: float | None = None
    target: Target | None = None
    plateau: Plateau | None = None
    too_few_learners: float | None = None
    """Maximum time with fewer than `min_learners`."""

    evaluators: tuple[str, ...] = ()
    """Evaluators that are expected. Others may join."""

    evaluator_wait: float | None = None
    """How long the end of the federation waits for connected evaluators. None: for as long as they are working."""

    criteria: Mapping[str, str] = field(default_factory=dict)
    """The learners' metrics on which the best version and the end depend, by the path of the criterion."""

    masks_metrics: bool = False
    has_sites: bool = False

    voted_on: Criterion | None = None
    """What sites vote by while masked metrics have no total; None if the learners' metrics choose no best version."""

    keeps_best: bool = False
    """Whether the result may be an earlier version than the published one."""

    evaluates_earlier_results: bool = False
    """Whether learners evaluate the best version again when their examples change.

    Private metrics would cost budget, and two masked totals of one version can differ by a single site's new examples.
    """

    works_between_rounds: bool = False
    """Whether learners go on training after a version has been committed."""

    validating: Validating | None = None
    """The settings of a federation whose groups are all evaluators, and which has no rounds; None for other
    federations."""

    initial_model_is_given: bool = False
    """Whether version 0 does not come from a learner."""

    required_metrics: Mapping[MetricSource, Mapping[str, str]] = field(default_factory=dict)
    """The metrics that each source must report, by the path of the setting that depends on them."""

    stops_without_metrics: bool = False
    """Whether the run fails if no learner sends any metric. Without a best version, a language model would go on to
    learn its training texts by heart."""

    accept: frozenset[Fault] = frozenset()

    on_request: bool = False
    """Whether rounds begin only when an aggregator asks for them, see `requests`."""

    overtime_until: float = -math.inf
    """The time until which a round that is past its deadline still waits for a quorum.

    An aggregator's group uses this instead of further attempts, because its parent needs the result as soon as
    possible.
    """

    weigh: Weigh = training_examples
    selection: Selection = field(default_factory=All)
    max_attempts: int = 3
    group_sizes: Mapping[str, int] | None = None
    """Number of learners in each group. None: any learner may take part."""

    clipping_range: float | None = None
    """The range to which masked values are clipped, if the spec sets one."""

    revoked: frozenset[str] = frozenset()
    """Learners whose access was revoked."""

    external_groups: frozenset[str] = frozenset()
    """The groups whose learners run at sites, which may be away for a long time."""

    starts_with_all_sites: bool = False
    """Whether the first start waits for a learner of each external group, although `min_learners` are enough later."""

    departed: frozenset[str] = frozenset()
    """Learners whose sites have left for good. Nothing waits for them, unless they join again."""

    invited: frozenset[str] = frozenset()
    """Groups that were added during the run, and do not count for the quorum until a learner of theirs joins."""

    gather_grace: float = 15.0
    """How long the first start waits for further learners after `min_learners` are ready, so that version 0 does not
    depend on which pod starts first."""

    @classmethod
    def of(
        cls,
        spec: FederationSpec,
        room: Callable[[str], float] = lambda _: math.inf,
        departed: frozenset[str] = frozenset(),
        invited: frozenset[str] = frozenset(),
    ) -> Plan:
        """Derive the plan from a spec. `room` returns the maximum number of learners in a group for which there are
        partitions of the data; nothing waits for more. `departed` are the learners that have left for good, and
        `invited` the groups that do not count for the quorum yet."""
        termination = spec.termination
        protocol = spec.protocol.member
        synchronous = spec.protocol.synchronous_or_default
        pacing = Pacing.of(protocol, spec.training.batch_size) if isinstance(protocol, SemiSynchronousSpec) else None
        buffering = None
        if isinstance(protocol, AsynchronousSpec):
            buffering = Buffering.of(protocol, balanced=spec.balances_steps)
            quorum_percent = 1  # Without rounds, one learner is enough to continue.
        else:
            quorum_percent = protocol.quorum_percent

        selection = selection_of(spec.selection, spec.training.seed_unless)
        awaited_learners = _awaited_learners(spec, lambda group: 0 if group in invited else room(group), departed)
        quorum = quorum_of(_participants_per_round(spec, selection, awaited_learners), quorum_percent)
        sampling_rate = None if spec.selection.poisson is None else float(spec.selection.poisson.probability)
        masking = spec.secure_aggregation
        min_updates = max(spec.aggregation.updates_needed, masking.min_contributors if masking else 1)

        # The budget allows only a few private evaluations, so they are spread over the whole run.
        private_evaluations = spec.differential_privacy.private_evaluations if spec.differential_privacy else 0
        evaluate_every = spec.evaluation.every_rounds
        if private_evaluations:
            evaluate_every = max(evaluate_every, math.ceil(termination.max_rounds / private_evaluations))

        # Masked metrics keep to the sites of the first evaluation.
        prefers_all_sites = isinstance(protocol, AsynchronousSpec) or spec.masks_metrics
        protects_metrics = bool(private_evaluations) or spec.masks_metrics
        learners_choose = spec.best is not None and spec.best.source is MetricSource.LEARNERS
        initial_model_is_given = spec.initial_model.from_ is not InitialModelSource.FIRST_LEARNER
        # Masks and noise can hide a metric for some versions, and a group's versions are judged by its parent.
        shows_metrics = not protects_metrics and spec.parent is None and not spec.evaluates_only
        plan = cls(
            expected_learners=len(awaited_learners),
            min_learners=max(spec.selection.min_learners or quorum, min_updates),
            quorum_percent=quorum_percent,
            round_deadline=protocol.round_deadline_seconds or DEADLINE_SECONDS,
            waits_for_work=protocol.round_deadline_seconds is None,
            min_updates=min_updates,
            min_contributors=masking.min_contributors if masking else None,
            clipping_range=float(masking.clipping_range) if masking and masking.clipping_range else None,
            learners_spend_privacy=spec.noise.facts.at_learners,
            sampling_rate=sampling_rate,
            waits_for_deadline=bool(spec.selection.poisson and spec.selection.poisson.wait_for_deadline),
            over_select=synchronous.over_select,
            late_updates=synchronous.late_updates is LateUpdates.NEXT_ROUND,
            gradient_steps=planned_steps(spec),
            pacing=pacing,
            buffering=buffering,
            merging=Merging.of(spec.topology.swarm_or_default),
            max_rounds=termination.max_rounds,
            evaluate_every=evaluate_every,
            all_evaluate=bool(spec.evaluation.all_learners),
            evaluates_initial=not private_evaluations,
            trains_on_rounded=spec.transport.codec is CodecName.INT4 or evaluates_unrounded(spec),
            evaluators=tuple(f"{group.name}-{i}" for group in spec.evaluator_groups for i in range(group.pods)),
            evaluator_wait=spec.evaluation.evaluator_wait_seconds,
            criteria=spec.criteria(MetricSource.LEARNERS),
            required_metrics={source: spec.criteria(source) for source in MetricSource if shows_metrics},
            stops_without_metrics=shows_metrics and has_language_model(spec.learner.parameters),
            accept=frozenset(spec.accept or ()),
            masks_metrics=spec.masks_metrics,
            has_sites=any(group.external for group in spec.training_groups),
            voted_on=baseline_criterion(spec.best) if spec.masks_metrics and learners_choose else None,
            keeps_best=spec.best is not None,
            evaluates_earlier_results=spec.best is not None and spec.parent is None and not protects_metrics,
            works_between_rounds=spec.protocol.outlives_versions or bool(synchronous.overlap),
            initial_model_is_given=initial_model_is_given,
            weigh=WEIGHTINGS[spec.aggregation.weighting],
            selection=selection,
            group_sizes={group.name: int(min(group.size, room(group.name))) for group in spec.training_groups},
            revoked=frozenset(spec.security.revoked),
            external_groups=frozenset(group.name for group in spec.training_groups if group.external),
            # The first site to join would otherwise create all versions alone.
            starts_with_all_sites=prefers_all_sites and spec.selection.min_learners is None,
            departed=departed,
            invited=invited,
            max_duration=termination.max_duration_seconds,
            max_active=termination.max_active_seconds,
            target=_target(termination.target_metric, initial_model_is_given=initial_model_is_given),
            plateau=_plateau(termination.plateau, steps_of(spec)),
            too_few_learners=termination.too_few_learners_seconds,
        )
        if spec.evaluates_only:
            return plan.for_evaluators(spec)
        return plan if spec.parent is None else plan.on_requests()

    def for_evaluators(self, spec: FederationSpec) -> Plan:
        """Return this plan, adapted to a federation in which nobody trains."""
        sizes = {group.name: group.size for group in spec.evaluator_groups}
        awaited = {group.name: group.awaited for group in spec.evaluator_groups}
        enough = spec.selection.min_learners
        validating = Validating(sizes, awaited, enough, self.round_deadline, waits_for_work=self.waits_for_work)
        return replace(self, validating=validating, min_learners=enough or spec.awaited_evaluators)

    def on_requests(self) -> Plan:
        """Return this plan, adapted to an aggregator's group: the parent decides when training ends, and whether a
        round that has failed is repeated."""
        return replace(
            self,
            on_request=True,
            max_rounds=sys.maxsize,
            max_attempts=1,
            external_groups=frozenset(),
            max_duration=None,
            max_active=None,
            target=None,
            plateau=None,
            too_few_learners=None,
        )

    def relaxed_by(self, edited: Plan) -> Plan:
        """Return this plan with those parts of an edit that apply to an open round.

        They can let the round close or go on, but not fail, unless the user limits a wait for absent learners. The
        minimum number of updates stays, because masks and privacy depend on it.
        """
        relaxed = replace(
            self,
            quorum_percent=min(self.quorum_percent, edited.quorum_percent),
            min_learners=min(self.min_learners, edited.min_learners),
            max_duration=_longer(self.max_duration, edited.max_duration),
            max_active=_longer(self.max_active, edited.max_active),
            too_few_learners=edited.too_few_learners,
        )
        # The deadline of a requested round is the parent's.
        if self.on_request:
            return relaxed
        return replace(
            relaxed,
            round_deadline=max(self.round_deadline, edited.round_deadline),
            waits_for_work=self.waits_for_work or edited.waits_for_work,
        )

    def deadline(self, now: float) -> Deadline:
        """Return the deadline of a learner's task that begins `now`."""
        return Deadline(now + self.round_deadline, self.waits_for_work)

    def evaluators_deadline(self, now: float) -> Deadline:
        """Return the deadline for the evaluators of a run that ends `now`."""
        if self.evaluator_wait is None:
            return Deadline(now + _EVALUATOR_SECONDS, waits_for_work=True)
        return Deadline(now + self.evaluator_wait)

    @property
    def has_one_learner(self) -> bool:
        """Whether the federation never has more than one learner that trains."""
        return self.group_sizes is not None and sum(self.group_sizes.values()) == 1

    @property
    def selects_all(self) -> bool:
        """Whether every learner that is ready takes part in every round."""
        return isinstance(self.selection, All) and self.buffering is None

    @property
    def selects_a_subset(self) -> bool:
        """Whether each round is meant to be made by only some of the learners."""
        return self.buffering is None and (not self.selects_all or self.over_select > 0)

    @property
    def evaluates_between_rounds(self) -> bool:
        """Whether learners evaluate a version in tasks of their own, because not all of them train on it."""
        return self.selects_a_subset and self.all_evaluate and not self.on_request

    @property
    def evaluates_a_sample(self) -> bool:
        """Whether only the learners that are selected for a round evaluate its base version."""
        return self.selects_a_subset and not self.evaluates_between_rounds

    def is_member(self, learner: str) -> bool:
        """Return whether a learner, `<group>-<ordinal>`, has a place in its group and has not been revoked."""
        if self.group_sizes is None:
            return learner not in self.revoked
        group, _, ordinal = learner.rpartition("-")
        return learner not in self.revoked and int(ordinal) < self.group_sizes.get(group, 0)

    @cached_property
    def names_by_alias(self) -> dict[str, str]:
        """The name of each learner that has a place in a group, by its alias."""
        names = (f"{group}-{ordinal}" for group, size in (self.group_sizes or {}).items() for ordinal in range(size))
        return {alias_of(name): name for name in names}

    def is_site(self, learner: str) -> bool:
        """Whether a learner is a member of an external group."""
        return group_of(learner) in self.external_groups and self.is_member(learner)

    def may_return(self, learner: str) -> bool:
        """Whether a learner that is not connected is still expected."""
        return self.is_member(learner) and learner not in self.departed

    def unjoined_sites(self, joined: Iterable[str]) -> set[str]:
        """Return the expected learner `<group>-0` of each external group from which nobody has `joined` yet."""
        groups = self.external_groups - {group_of(learner) for learner in joined}
        return set(filter(self.may_return, (f"{group}-0" for group in groups)))

    def attendance(self, present: int) -> str:
        """Say how many learners are there, and how many are needed or still expected, for the status of a run that
        waits."""
        if present < self.min_learners:
            return f"{present} of at least {self.min_learners} learners"
        return f"{present} of {max(present, self.expected_learners)} learners"

    def evaluates(self, version: int) -> bool:
        """Whether learners evaluate this version before they train on it."""
        return version % self.evaluate_every == 0 and (version > 0 or self.evaluates_initial)


def quorum_of(participants: int, percent: int) -> int:
    """Return the number of updates for a quorum: `percent` of the participants, rounded up, and at least 1."""
    return max(1, math.ceil(participants * percent / 100))


def _longer(limit: float | None, other: float | None) -> float | None:
    """Return the longer of two limits, of which None is the longest."""
    return None if limit is None or other is None else max(limit, other)


def _awaited_learners(spec: FederationSpec, room: Callable[[str], float], departed: frozenset[str]) -> list[Candidate]:
    """Return a candidate for each training learner that the federation waits for."""
    gone = departed.union(spec.security.revoked)
    candidates = []
    for group in spec.training_groups:
        places = int(min(group.size, room(group.name)))
        remaining = sum(f"{group.name}-{ordinal}" not in gone for ordinal in range(places))
        count = min(group.awaited, remaining)
        candidates += [Candidate(f"{group.name}-{ordinal}") for ordinal in range(count)]
    return candidates


def _participants_per_round(spec: FederationSpec, selection: Selection, everybody: list[Candidate]) -> int:
    """Return the number of learners to which the quorum refers, if all of them are there."""
    if spec.selection.poisson is not None:
        # A round takes whoever is drawn, so the quorum says how much of the population must be there.
        return len(everybody)
    if spec.selection.custom:
        # A user's class is only called with real candidates.
        return min(spec.selection.custom.learners, len(everybody))
    return len(selection.select(everybody, round=1))


def _target(spec: TargetMetricSpec | None, *, initial_model_is_given: bool) -> Target | None:
    if spec is None:
        return None
    return Target(
        metric=spec.name,
        at_least=_number(spec.at_least),
        at_most=_number(spec.at_most),
        patience=spec.patience,
        source=spec.source,
        counts_version_0=initial_model_is_given,
    )


def _plateau(spec: PlateauSpec | None, steps: GradientStepsSpec | None) -> Plateau | None:
    if spec is None:
        return None
    return Plateau(
        metric=spec.metric,
        rounds=spec.rounds,
        goal=spec.goal,
        min_delta=float(Decimal(spec.min_delta)),
        source=spec.source,
        first_version=(steps.last_round or steps.local_rounds + 1) if steps else 0,
        earliest_end=steps.local_rounds + (steps.count or LEAST_STEPS) if steps else 0,
    )


def _number(text: str | None) -> float | None:
    return None if text is None else float(Decimal(text))


def evaluates_unrounded(spec: FederationSpec) -> bool:
    """Return whether the final evaluation downloads the model in full precision, because the codec rounds it.

    It does not with private metrics: evaluating a second form of a version would cost privacy budget again.
    """
    if spec.differential_privacy and spec.differential_privacy.private_evaluations:
        return False
    return spec.transport.codec in (CodecName.BFLOAT16, CodecName.FLOAT16, CodecName.INT8)
