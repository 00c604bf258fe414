"""A read-only view of the conductor for the REST server and the simulator. It creates the documents of the API."""

from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from metisfl.api import (
    ActivityDocument,
    BestVersion,
    ComparedNames,
    EvaluationDocument,
    EvaluatorDocument,
    FederationDocument,
    FederationState,
    GlobalModel,
    KernelProgress,
    LearnerDocument,
    MetricValue,
    ModelDocument,
    ResultDocument,
    RoundDocument,
    RoundProgress,
    TrainedOn,
    UpdateDocument,
)
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import Action
from metisfl.api.documents import Caveat, LearnerState, NamedModel
from metisfl.api.reasons import RunReason
from metisfl.api.statistics import StatisticsDocument
from metisfl.display.caveats import (
    derived_caveats,
    event_caveats,
    fault_caveats,
    mean_caveats,
    pooling_caveats,
    text_caveats,
    token_caveats,
)
from metisfl.display.formatting import metric_order
from metisfl.display.site_names import SiteNames
from metisfl.metrics.bounds import bounded_names, without_needless_bounds
from metisfl.metrics.pooled import CONFUSION_MATRIX, PERPLEXITY, POOLED_METRICS
from metisfl.result import is_untrained
from metisfl.spec import Federation
from metisfl.spec.best import baseline_criterion
from metisfl.spec.termination import MetricSource
from metisfl.text import listed
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.monitoring.final_version.account import Account
from metisfl_controller.conductor.monitoring.wait import quorum_advice
from metisfl_controller.conductor.pooled_figures import pooled_figures
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.training.interface import RoundStatus
from metisfl_controller.rounds.values.evaluation import Mean, noisy_counts
from metisfl_controller.rounds.values.names import by_number, group_of
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.export import Export, export, plan_of
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.members import Member
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.records import LearnerEvaluation, Outcome, RoundRecord, StoredVersion
from metisfl_controller.state.registry import Learner
from metisfl_reports.validation.building import with_intervals

_STATES = {
    Phase.INITIALISING: FederationState.INITIALISING,
    Phase.TRAINING: FederationState.TRAINING,
    Phase.CLOSING: FederationState.TRAINING,
    Phase.COMMITTING: FederationState.TRAINING,
    Phase.EVALUATING: FederationState.EVALUATING,
    Phase.ENDED: FederationState.EVALUATING,  # for the moment until the outcome is durable
}
_DECISIONS = (LearnerState.PAUSED, LearnerState.DECLINED)
_MAX_NAMES = 5

_State = tuple[FederationState, str, str]
"""The state of a federation, its reason, and a message for users."""


class _Accounts(NamedTuple):
    """The account that the table of learners shows, and that of the run's result. After the end, they are the same."""

    shown: Account | None
    result: Account | None


class ConductorView:
    """Reads a conductor's state. Nothing that it returns can change the run. Its coroutines raise StateError."""

    def __init__(self, conductor: Conductor) -> None:
        self._conductor = conductor
        self._committed = conductor.committed
        self.clock = conductor.runtime.clock
        self.incarnation = conductor.committed.incarnation

    @property
    def federation(self) -> Federation:
        """The federation in effect."""
        return self._conductor.federation

    @property
    def latest_federation(self) -> Federation:
        return self._conductor.specs.configuration.federation

    @property
    def phase(self) -> Phase:
        return self._conductor.machine.phase

    @property
    def version(self) -> int | None:
        return self._conductor.machine.version

    @property
    def min_learners(self) -> int:
        return self._conductor.machine.plan.min_learners

    @property
    def outcome(self) -> Outcome | None:
        return self._committed.results.outcome

    @property
    def result(self) -> StoredVersion | None:
        return self._committed.results.result

    @property
    def possible_actions(self) -> list[Action]:
        if self.outcome is not None:
            return []
        return [Action.RESUME if self._conductor.machine.paused else Action.PAUSE, Action.STOP]

    @property
    def statistics(self) -> StatisticsDocument | None:
        statistics = self._conductor.tables.statistics
        return None if statistics is None else statistics.document

    @property
    def analyses(self) -> AnalysesDocument | None:
        analyses = self._conductor.tables.analyses
        return None if analyses is None else analyses.document

    async def status(self, most_listed: int | None = None) -> FederationDocument:
        """Return the document of `GET /v1/federation`. With `most_listed`, it lists only that many learners:
        evaluators first, and then those that have contributed most."""
        listed = None
        if most_listed is not None:
            contributions = self._committed.membership.contributions
            listed = sorted(
                self._conductor.registry.learners.values(),
                key=lambda learner: (not learner.evaluator, -contributions.get(learner.id, 0)),
            )[:most_listed]
        return _federation_document(self._conductor, await self._committed.results.published(), listed)

    async def read[T](self, query: Callable[[HistoryReader], T]) -> T:
        """Run a query of the history in the store's thread."""
        return await self._committed.store_thread.read(query)

    async def rounds(self, after: int = 0, limit: int | None = None) -> list[RoundDocument]:
        records = await self.read(lambda history: history.rounds(after, limit))
        return [_round_document(record, self._committed.evaluations) for record in records]

    async def evaluations(self, since: int, limit: int) -> list[EvaluationDocument]:
        spec = self.federation.spec
        criterion = baseline_criterion(spec.best) if spec.evaluation.local_baseline else None
        found = await self.read(lambda history: history.learner_evaluations(since, limit, criterion))
        return [evaluation_document(evaluation) for evaluation in found]

    def activities(self, after: int = 0, limit: int | None = None) -> list[ActivityDocument]:
        return [
            ActivityDocument(
                number=change.number,
                learner=change.learner,
                activity=change.activity,
                started_at=datetime.fromtimestamp(change.started_at, UTC),
            )
            for change in self._conductor.learners.connections.activities.after(after, limit)
        ]

    async def models(self) -> list[ModelDocument]:
        stored_versions = await self.read(HistoryReader.stored)
        committed = self._committed
        published = committed.results.outcome.published_version if committed.results.outcome else None
        return [
            ModelDocument(
                version=version.version,
                sha256=version.published.sha256,
                bytes=version.published.bytes,
                created_at=datetime.fromtimestamp(version.created_at, UTC),
                metrics=_values(committed.evaluations.version_metrics, version.version),
                evaluator_metrics=_values(committed.evaluations.evaluator_metrics, version.version),
                published=version.version == published,
                encrypted=committed.model_format.transport.of_version(version.version).scheme.facts.encrypted,
                named_models=[
                    NamedModel(name=name, sha256=model.published.sha256, bytes=model.published.bytes)
                    for name, model in committed.checkpoints.named_models(version.version).items()
                ]
                or None,
            )
            for version in stored_versions
        ]

    async def updates(self) -> list[UpdateDocument]:
        writer = self._conductor.models.versions.update_writer
        return [
            UpdateDocument(
                learner=update.learner,
                base_version=update.base_version,
                file=update.file,
                bytes=update.bytes,
                created_at=datetime.fromtimestamp(update.created_at, UTC),
            )
            for update in (await writer.kept() if writer else ())
        ]

    async def best(self) -> BestVersion | None:
        return await self._committed.store_thread.run(lambda store: store.best())

    def models_of(self, version: StoredVersion) -> Mapping[str, StoredVersion]:
        return self._committed.checkpoints.models_of(version)

    def model_file(self, version: StoredVersion) -> Path | BinaryIO:
        """See `Store.published`. This blocks."""
        return self._committed.checkpoints.published(version)

    async def archive(self) -> Export:
        configuration = self._conductor.specs.configuration
        plan = plan_of(configuration.plan, configuration.federation.spec, self._committed.membership.histories)
        name = self.federation.metadata.name
        return await self._committed.store_thread.run(lambda store: export(store, name, self._conductor.uid, plan))


def _federation_document(
    conductor: Conductor, published_version: StoredVersion | None, listed: Iterable[Learner] | None
) -> FederationDocument:
    result_account = conductor.monitoring.monitor.account(conductor.machine.plan)
    account = result_account
    if conductor.committed.results.outcome is None and conductor.committed.results.best is not None:
        # While the run goes on, the table of learners shows who takes part now.
        account = conductor.monitoring.monitor.account(conductor.machine.plan, of_result=False)
    accounts = _Accounts(account, result_account)
    has_all_learners = listed is None
    not_returned = _not_returned(conductor, accounts) if listed is None else []
    earlier_evaluators = _earlier_evaluators(conductor) if listed is None else []
    if listed is None:
        listed = conductor.registry.learners.values()
    learners = sorted(listed, key=lambda learner: (learner.group, learner.ordinal))
    machine = conductor.machine
    committed = conductor.committed
    spec = conductor.federation.spec
    results, evaluations, latest = committed.results, committed.evaluations, committed.checkpoints.latest
    outcome = results.outcome
    published = outcome.published_version if outcome else None
    committed_rounds = latest.version if latest else 0
    state, reason, message = _state(conductor)
    compiling = conductor.models.compilation.progress
    awaited = machine.awaited
    inactive_seconds = machine.inactive_seconds(outcome.completed_at if outcome else conductor.runtime.clock())
    named_models = committed.checkpoints.named_models(results.result.version) if results.result else {}
    document = FederationDocument(
        name=conductor.federation.metadata.name,
        uid=conductor.uid,
        configuration=conductor.specs.configuration.digest,
        incarnation=committed.incarnation,
        state=state,
        reason=reason,
        message=message,
        fault=outcome.fault if outcome else None,
        current_round=machine.round.number if machine.round else committed_rounds,
        protocol=spec.protocol.type,
        max_rounds=spec.termination.max_rounds if spec.kind.facts.has_rounds and not spec.parent else 0,
        committed_rounds=committed_rounds,
        round=_round_progress(machine.round, conductor) if machine.round else None,
        learners=_learners(conductor, learners, accounts) + not_returned,
        trained_on=_trained_on(result_account) if result_account else None,
        desired_learners=conductor.registry.desired,
        evaluators=_evaluators(conductor, learners) + earlier_evaluators,
        desired_evaluators=conductor.registry.desired_evaluators,
        metrics=_newest(evaluations.version_metrics, published),
        evaluator_metrics=_newest(evaluations.evaluator_metrics, published),
        **pooled_figures(conductor, evaluations.totals),
        result=_result(conductor),
        global_model=_global_model(published_version or committed.checkpoints.latest_with_checksums),
        best=results.best,
        has_personal_tensors=results.has_personal_tensors,
        named_models=list(named_models) or None,
        compared_names=_compared_names(conductor) if latest else None,
        compiling=KernelProgress(ready=compiling.ready, needed=compiling.needed) if compiling else None,
        output=conductor.outputs.delivery.document,
        privacy=conductor.privacy.document,
        codec=spec.transport.codec,
        bytes_sent=conductor.runtime.metrics.bytes_sent,
        bytes_received=conductor.runtime.metrics.bytes_received,
        warnings=list(committed.warnings),
        notes=conductor.learners.connections.notes,
        not_joined=_not_joined(conductor, account),
        awaited=list(filter(machine.plan.is_site, awaited)),
        waiting_for=list(awaited),
        absent_since={} if outcome else _absent_sites(conductor),
        start_time=_time(machine.started_at),
        completion_time=_time(outcome.completed_at) if outcome else None,
        inactive_seconds=int(inactive_seconds) or None,
    )
    caveats = derived_caveats(document, has_all_learners=has_all_learners)
    if document.committed_rounds:
        caveats += text_caveats(spec.table)
    if document.state.final or document.committed_rounds:
        caveats += pooling_caveats(spec)
    caveats += _mean_caveats(conductor)
    if document.result:
        caveats += token_caveats(document.result.metrics, document.result.evaluator_metrics)
    if document.result_version:
        _, totals = results.result_totals(document.result_version).get(MetricSource.LEARNERS, (0, {}))
        caveats += event_caveats(noisy_counts(totals))
    caveats += fault_caveats(spec.accept, document.warnings)
    return SiteNames(spec).in_document(document.model_copy(update={"caveats": caveats}))


def _mean_caveats(conductor: Conductor) -> list[Caveat]:
    """Return the caveat of a result whose metrics lack a total of the counts that sites have kept back."""
    caveats = []
    for source, details in conductor.committed.results.result_details.items():
        shown = details.metrics
        lacking = (POOLED_METRICS.keys() & details.names).difference(details.totals, shown, bounded_names(shown))
        if details.partial_matrix is not None:
            lacking.discard(CONFUSION_MATRIX)
        caveats += mean_caveats(lacking, details.problem, source)
    return caveats


def _compared_names(conductor: Conductor) -> list[ComparedNames]:
    """Return the federation's lists of input names, each with the learners for which it could not be compared."""
    learners = conductor.registry.learners.values()
    compared = []
    for kind, names in conductor.committed.model_format.input_names.lists.items():
        unchecked = by_number(
            learner.id
            for learner in learners
            if learner.compared_kinds is not None and kind not in learner.compared_kinds
        )
        compared.append(
            ComparedNames(kind=kind, count=names.count, unchecked=unchecked[:5], unchecked_count=len(unchecked))
        )
    return compared


def _result(conductor: Conductor) -> ResultDocument | None:
    """Describe the run's result. Returns None while that is only the newest version, which is not evaluated yet."""
    committed = conductor.committed
    results = committed.results
    result = results.result
    if result is None or not (result is results.best_version or results.published_version):
        return None
    validations = results.result_validations
    metrics = _values({result.version: results.result_metrics(result.version)}, result.version)
    evaluator_metrics = _values(committed.evaluations.evaluator_metrics, result.version)
    if result.version:
        metrics = _with_perplexity_before(metrics, committed.evaluations.version_metrics.get(0, {}))
        evaluator_metrics = _with_perplexity_before(
            evaluator_metrics, committed.evaluations.evaluator_metrics.get(0, {})
        )
    return ResultDocument(
        version=result.version,
        sha256=result.published.sha256,
        untrained=is_untrained(result.version, initial_model_is_given=conductor.machine.plan.initial_model_is_given),
        metrics=with_intervals(metrics, validations, MetricSource.LEARNERS),
        evaluator_metrics=with_intervals(evaluator_metrics, validations, MetricSource.EVALUATORS),
        validations=validations,
        **pooled_figures(conductor, results.result_totals(result.version), results.result_details.values()),
        named_models=list(committed.checkpoints.named_models(result.version)) or None,
    )


def _with_perplexity_before(metrics: list[MetricValue], initial: Mapping[str, Mean]) -> list[MetricValue]:
    """Add the perplexity among the `initial` metrics to that of the result, if as many examples are behind both."""
    if (before := initial.get(PERPLEXITY)) is None:
        return metrics
    return [
        metric.model_copy(update={"before": before.value})
        if metric.name == PERPLEXITY and metric.examples == before.examples
        else metric
        for metric in metrics
    ]


def _global_model(version: StoredVersion | None) -> GlobalModel | None:
    if version is None:
        return None
    file = version.published
    return GlobalModel(version=version.version, sha256=file.sha256, location=f"models/{version.file}", bytes=file.bytes)


def _state(conductor: Conductor) -> _State:
    """Return the state of the federation, its reason, and a message for users."""
    if conductor.ending.is_delivering and (message := _what_is_delivered(conductor)):
        return FederationState.DELIVERING, RunReason.DELIVERING_MODEL, message
    outcome = conductor.committed.results.outcome
    if outcome is not None:
        return FederationState(outcome.state), outcome.reason, outcome.message
    return _state_outside_training(conductor) or _state_of_training(conductor)


def _what_is_delivered(conductor: Conductor) -> str:
    """Say what a run that has ended is still delivering; empty if there is nothing to say."""
    if sites := conductor.outputs.handover.awaited:
        return f"the final model is being sent to {listed(sites, _MAX_NAMES)}"
    if conductor.committed.results.outcome is None:
        return ""
    if (output := conductor.outputs.delivery.document) is not None:
        return f"the final model is being copied to {output.url}"
    if conductor.specs.latest().tracking is not None:
        return "the last metrics are being sent to spec.tracking"
    return ""


def _state_outside_training(conductor: Conductor) -> _State | None:
    """Return the state of a federation that runs analyses, collects statistics, or only evaluates a model."""
    machine = conductor.machine
    tables = conductor.tables
    if (analyses := tables.analyses) is not None:
        if analyses.has_begun:
            return FederationState.TRAINING, RunReason.ANALYSING, analyses.progress + _wait(conductor)
        return FederationState.WAITING_FOR_LEARNERS, RunReason.LEARNERS_MISSING, analyses.progress + _away(conductor)
    if tables.statistics is not None and tables.statistics.pending:
        return _waiting(conductor, tables.statistics.progress)
    if (validating := machine.plan.validating) is not None:
        if awaited := machine.validation.awaited(validating):
            return FederationState.WAITING_FOR_LEARNERS, RunReason.LEARNERS_MISSING, f"waiting for {awaited}"
        return FederationState.EVALUATING, "", "evaluating the model"
    return None


def _state_of_training(conductor: Conductor) -> _State:
    machine = conductor.machine
    if machine.why_idle:
        return FederationState.TRAINING, "", machine.why_idle
    if machine.phase is Phase.BETWEEN and machine.paused:
        message = f"no round begins after round {machine.version} until the run is resumed"
        return FederationState.TRAINING, RunReason.PAUSED, message
    if machine.phase in (Phase.GATHERING, Phase.BETWEEN):
        return _waiting(conductor, f"{machine.plan.attendance(len(machine.ready))} are ready")
    status = machine.round
    if status is not None and (state := _state_of_delayed_round(conductor, status)):
        return state
    return _STATES[machine.phase], "", machine.termination.remark


def _state_of_delayed_round(conductor: Conductor, status: RoundStatus) -> _State | None:
    """Return the state if the round waits for sites or a learner that merges, or cannot wait, and None otherwise."""
    machine = conductor.machine
    if machine.awaited:
        spec = conductor.federation.spec
        state, reason, message = _waiting(conductor, f"{spec.protocol.type.unit} {status.number} is on hold")
        least = max(machine.plan.min_updates, spec.selection.min_learners or 1)
        return state, reason, message + quorum_advice(len(machine.ready), quorum=status.quorum, least=least)
    if machine.phase is Phase.CLOSING and conductor.committed.model_format.transport.scheme.facts.learners_merge:
        who = f"{status.merger} is merging" if status.merger else "waiting for a learner that may merge"
        return FederationState.TRAINING, "", f"round {status.number}: {who}"
    if conductor.privacy.noise.facts.secret_participants:
        if not machine.plan.waits_for_work or machine.termination.remark:
            return None
        # This depends only on the spec, because a remark on late learners would show that they were drawn.
        message = (
            f"participants are secret, so training that takes over {machine.plan.round_deadline:g} s is dropped "
            "without a warning; roundDeadlineSeconds sets this limit"
        )
        return FederationState.TRAINING, "", message
    lacks_learners = max(len(machine.ready), status.contributions) < status.quorum
    if lacks_learners and (away := _away(conductor)):
        return FederationState.TRAINING, "", f"round {status.number} needs {status.quorum} updates{away}"
    return None


def _waiting(conductor: Conductor, why: str) -> _State:
    """Return the state of a federation that waits for learners. Its message names those expected back."""
    return FederationState.WAITING_FOR_LEARNERS, RunReason.LEARNERS_MISSING, why + _wait(conductor) + _away(conductor)


def _wait(conductor: Conductor) -> str:
    """Return a remark on the absent learners that the run waits for, to append to a message."""
    members = conductor.committed.membership.members
    expected = [name for name in conductor.machine.awaited if not members.get(name).has_left]
    is_restarted = conductor.committed.incarnation > 1
    now = conductor.runtime.clock()
    return conductor.monitoring.wait.text(expected, conductor.machine.plan, now, is_restarted=is_restarted)


def _away(conductor: Conductor) -> str:
    """Return a remark on the sites that have paused, declined or left, to append to a waiting federation's message."""
    external_groups = {group.name for group in conductor.federation.spec.training_groups if group.external}
    decisions = {
        learner.id: learner.departure
        for learner in conductor.registry.learners.values()
        if learner.group in external_groups and learner.departure in _DECISIONS
    }
    members = conductor.committed.membership.members
    decisions |= {name: _departure(members.get(name)) for name in members.departed}
    away = [f"{name} has {decision.lower()}" for name, decision in sorted(decisions.items())]
    if not away:
        return ""
    return f"; {listed(away, _MAX_NAMES)}; selection.minLearners and the quorum set how many are needed"


def _absent_sites(conductor: Conductor) -> dict[str, datetime]:
    plan = conductor.machine.plan
    members = conductor.committed.membership.members.known if plan.external_groups else {}
    return {
        name: datetime.fromtimestamp(member.away_since, UTC)
        for name, member in members.items()
        if member.is_away and plan.is_site(name)
    }


def _departure(member: Member) -> LearnerState:
    return LearnerState.DECLINED if member.has_declined else LearnerState.LEFT


def _not_joined(conductor: Conductor, account: Account | None) -> list[str]:
    """Return the names of the external groups from which no learner has ever joined or been refused."""
    registry = conductor.registry
    external_groups = [group.name for group in conductor.federation.spec.learner_groups if group.external]
    if not external_groups:
        return []
    # The registry starts empty after a restart, so only the account knows the sites that have joined earlier.
    earlier_learners = {*(account.entries if account else ()), *conductor.committed.membership.members.departed}
    seen_groups = {group_of(name) for name in (*earlier_learners, *registry.learners, *registry.refusals)}
    return [name for name in external_groups if name not in seen_groups]


def _round_document(record: RoundRecord, evaluations: Evaluations) -> RoundDocument:
    return RoundDocument(
        number=record.number,
        version=record.version,
        started_at=datetime.fromtimestamp(record.started_at, UTC),
        ended_at=datetime.fromtimestamp(record.ended_at, UTC),
        attempts=record.attempts,
        participants=sorted({*record.contributed, *record.lost}),
        contributors=sorted(record.contributed),
        lost=list(record.lost),
        merger=record.merger or None,
        updates=len(record.tasks),
        staleness=_staleness(record),
        phase_seconds={
            "train": record.train_seconds,
            "aggregate": record.aggregate_seconds,
            "commit": record.commit_seconds,
        },
        train_metrics={name: mean.value for name, mean in record.training_means.items()},
        metrics=_values(evaluations.version_metrics, record.version),
        evaluator_metrics=_values(evaluations.evaluator_metrics, record.version),
        bytes_received=record.bytes_received,
        bytes_sent=record.bytes_sent,
    )


def _staleness(record: RoundRecord) -> float:
    """Return by how many versions a round's updates were out of date, on average."""
    bases = [TaskId.parse(task).base_version for task in record.tasks]
    if not bases:
        return 0.0
    return sum(record.version - 1 - base for base in bases) / len(bases)


def evaluation_document(evaluation: LearnerEvaluation) -> EvaluationDocument:
    """One entry of `GET /v1/evaluations`."""
    best = evaluation.best_baseline
    return EvaluationDocument(
        version=evaluation.version,
        learner=evaluation.learner,
        examples=evaluation.examples,
        metrics=without_needless_bounds(evaluation.metrics),
        local_baseline=without_needless_bounds(evaluation.local_baseline),
        best_baseline=without_needless_bounds(best.metrics) if best else None,
        best_baseline_round=best.number if best else None,
        model=evaluation.model,
    )


def _round_progress(status: RoundStatus, conductor: Conductor) -> RoundProgress:
    secret = conductor.runtime.metrics.secret_rounds
    return RoundProgress(
        number=status.number,
        attempt=status.attempt,
        participants=status.participants,
        contributions=status.contributions,
        quorum=status.quorum,
        started_at=_time(conductor.machine.started_at if secret else status.started_at),
        deadline_at=None if secret or conductor.machine.awaited else _time(status.deadline_at),
        merger=status.merger or None,
    )


def _learners(conductor: Conductor, listed: list[Learner], accounts: _Accounts) -> list[LearnerDocument]:
    """Return documents for the training learners among `listed`, followed by those of refused learners."""
    account = accounts.shown
    contributions = conductor.committed.membership.contributions
    # An aggregator sees from the examples of its group's learners which of them are ready.
    account_entries = account.entries if account and conductor.federation.spec.parent is None else {}

    documents = []
    for learner in listed:
        if learner.evaluator:
            continue
        fields = _seen(conductor, learner) | _shares(conductor.committed, accounts, learner.id)
        if not learner.train_examples and learner.id in account_entries:
            fields["train_examples"] = account_entries[learner.id].examples
        documents.append(LearnerDocument(**fields, contributions=contributions.get(learner.id, 0)))
    return documents + [LearnerDocument(**refusal) for refusal in _refusals(conductor, evaluators=False)]


def _not_returned(conductor: Conductor, accounts: _Accounts) -> list[LearnerDocument]:
    """Return documents for earlier learners that were removed, or have not joined since this controller was restarted.

    While the run goes on, the latter are only listed if they are sites. Other learners start with the controller, and
    are about to return.
    """
    account = accounts.shown
    if conductor.federation.spec.parent is not None:
        return []
    committed = conductor.committed
    entries = account.entries if account else {}
    registry = conductor.registry
    has_ended = committed.results.outcome is not None
    documents = []
    for name in by_number(
        {*entries, *committed.membership.members.departed} - registry.learners.keys() - registry.refusals.keys()
    ):
        group = group_of(name)
        member = committed.membership.members.get(name)
        is_gone = has_ended or not conductor.machine.plan.is_member(name)
        has_left = is_gone or member.has_left
        if (is_gone and name in entries) or group in conductor.machine.plan.external_groups:
            examples = entries[name].examples if name in entries else member.examples
            counts = {"train_examples": examples, **committed.membership.data_sizes.fields(name)}
            documents.append(
                LearnerDocument(
                    id=name,
                    group=group,
                    connected=False,
                    activity="Left" if has_left else "Lost",
                    state=_departure(member) if has_left else "",
                    code_sha256=committed.membership.code.latest(name),
                    contributions=committed.membership.contributions.get(name, 0),
                    **counts,
                    **_shares(committed, accounts, name),
                )
            )
    return documents


def _shares(committed: CommittedState, accounts: _Accounts, learner: str) -> dict[str, Any]:
    account, result = accounts
    if account is None or result is None or (entry := account.entries.get(learner)) is None:
        return {}
    latest = committed.checkpoints.latest
    is_earlier = latest is not None and result.version < latest.version
    return {
        "example_share": account.example_share(learner),
        "weight_share": entry.weight_share,
        "last_version": entry.last_version,
        "result_rounds": result.entries[learner].rounds if is_earlier else None,
        "result_code_sha256": committed.membership.code.in_round(learner, result.version) if is_earlier else None,
    }


def _trained_on(account: Account) -> TrainedOn:
    used = [entry.used_examples for entry in account.entries.values() if entry.used_examples]
    missing = account.without_contribution()[:_MAX_NAMES]
    return TrainedOn(examples=sum(used), learners=len(used), members=account.members, missing=missing or None)


def _evaluators(conductor: Conductor, listed: list[Learner]) -> list[EvaluatorDocument]:
    documents = []
    for learner in listed:
        if not learner.evaluator:
            continue
        evaluated = _evaluated(conductor.committed.evaluations, learner.id)
        documents.append(EvaluatorDocument(**_seen(conductor, learner), **evaluated))
    return documents + [EvaluatorDocument(**refusal) for refusal in _refusals(conductor, evaluators=True)]


def _evaluated(evaluations: Evaluations, evaluator: str) -> dict[str, Any]:
    """Return the fields of an evaluator's document that say which versions it has evaluated in the whole run."""
    if not (versions := evaluations.evaluators.get(evaluator)):
        return {}
    newest = max(versions)
    return {"version": newest, "evaluations": len(versions), "missed": newest + 1 - len(versions)}


def _earlier_evaluators(conductor: Conductor) -> list[EvaluatorDocument]:
    """Return documents for the evaluators in the history, if this controller has started after the run's end."""
    committed = conductor.committed
    if committed.results.outcome is None:
        return []
    registry = conductor.registry
    known = {*committed.membership.data_sizes.known, *committed.evaluations.evaluators}
    documents = []
    for name in by_number(known - registry.learners.keys() - registry.refusals.keys()):
        if (group := group_of(name)) in registry.evaluators:
            fields: dict[str, Any] = {"connected": False, "activity": "Left", "state": LearnerState.LEFT}
            if examples := committed.evaluations.evaluators.get(name):
                fields["test_examples"] = examples[max(examples)]
            fields |= committed.membership.data_sizes.fields(name) | _evaluated(committed.evaluations, name)
            documents.append(EvaluatorDocument(id=name, group=group, **fields))
    return documents


def _seen(conductor: Conductor, learner: Learner) -> dict[str, Any]:
    """Return the fields that the documents of learners and of evaluators have in common."""
    sums = conductor.tables.sums
    connected = conductor.learners.connections.is_connected(learner) or (
        sums is not None and bool(learner.lease) and learner.id in sums.rounds.streams.open
    )

    # Problems and the time of the last message would show that a learner has had a task.
    hides_participation = (
        conductor.privacy.noise.facts.secret_participants and learner.has_been_ready and not learner.evaluator
    )

    message = learner.message
    if not message and not connected:
        # The failure of a learner that joined again, and is disconnected now, has not been solved.
        message = learner.failure

    return {
        "id": learner.id,
        "group": learner.group,
        "connected": connected,
        "activity": learner.activity,
        "state": _state_of(
            conductor, learner, connected=connected, failed=bool(learner.message) and not hides_participation
        ),
        "code_sha256": conductor.committed.membership.code.latest(learner.id),
        "progress": learner.progress,
        "work": conductor.monitoring.long_work.document(learner.id),
        "message": "" if hides_participation else message,
        "train_examples": learner.train_examples,
        "test_examples": learner.test_examples,
        "last_seen": None if hides_participation else _time(learner.last_seen),
        **conductor.committed.membership.data_sizes.fields(learner.id),
    }


def _state_of(conductor: Conductor, learner: Learner, *, connected: bool, failed: bool) -> str:
    """Return the state that is shown for a learner. `failed` says whether it has a problem that may be shown."""
    if not learner.lease:
        if learner.id in conductor.registry.refusals:
            return LearnerState.REFUSED
        return learner.departure or LearnerState.LOST

    if not connected:
        if not learner.ready:
            return LearnerState.PREPARING
        return LearnerState.WORKING if learner.wants_model and conductor.outputs.handover.version else LearnerState.LOST

    if not learner.is_idle:
        return LearnerState.WORKING
    return LearnerState.FAILED if failed else LearnerState.WAITING


def _refusals(conductor: Conductor, *, evaluators: bool) -> list[dict[str, Any]]:
    """Learners that were refused, and have never joined."""
    registry = conductor.registry
    refusals = []
    for learner, message in registry.refusals.items():
        group = group_of(learner)
        if learner in registry.learners or (group in registry.evaluators) != evaluators:
            continue
        refusals.append(
            {
                "id": learner,
                "group": group,
                "connected": False,
                "activity": "Lost",
                "state": LearnerState.REFUSED,
                "message": message,
            }
        )
    return refusals


def _newest(metrics: Mapping[int, Mapping[str, Mean]], published: int | None) -> list[MetricValue]:
    """Metrics of the final version, or else of the newest evaluated one."""
    return _values(metrics, published if published is not None else max(metrics, default=None))


def _values(metrics: Mapping[int, Mapping[str, Mean]], version: int | None) -> list[MetricValue]:
    if version is None:
        return []
    shown = without_needless_bounds(metrics.get(version, {}))
    return [
        MetricValue(
            name=name,
            value=mean.value,
            version=version,
            examples=mean.examples,
            pooled=mean.pooled,
            tokens=mean.tokens,
            error=mean.error,
        )
        for name, mean in sorted(shown.items(), key=lambda item: metric_order(item[0]))
    ]


def _time(seconds: float | None) -> datetime | None:
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC)
