"""Adds the warnings of learners, rules and the state machine, and its own observations, to the federation's list."""

import asyncio
import re
from collections.abc import Sequence

from metisfl.api.documents import LearnerState
from metisfl.api.warnings import FINAL_REASONS, WarningReason
from metisfl.exits import POLICY_REFUSAL
from metisfl.metrics.bounds import bound_names, bounded_names
from metisfl.metrics.calibration import AT_MOST
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.termination import MetricSource
from metisfl.wire.limits import MAX_WARNINGS_PER_LEARNER, WARNING_REASON
from metisfl.wire.rpc import AGGREGATOR
from metisfl_controller.conductor.monitoring.final_version.account import Account, Population, account_of
from metisfl_controller.conductor.monitoring.setting_warnings import UnreadParameters
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.evaluation import EvaluationReport, kept_metrics, noisy_counts, totals
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.state.members import Member
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.warnings import WarningList

MISSED_ROUNDS = 3
"""Number of rounds after which a learner without a contribution is reported. With a quorum, a few are normal."""

_MEMBER_PATTERN = r"[a-z0-9/-]{0,200}"
_NOT_SHARED = "see this site's log; the text is only sent with --share-errors, or with shareErrors in site.yaml"
_DEFAULT_MESSAGES: dict[str, str] = {
    WarningReason.TASK_REPEATED: "its code crashed, and succeeded in a second attempt; the site's log has the error",
    WarningReason.TABLE_NOT_COMPARED: "a site has restarted without a digest of its rows; if its table has changed, "
    "the results are wrong, so create another federation",
    WarningReason.LEARNER_STATE_LOST: "state that it keeps between rounds has started anew; the site's log names it",
    WarningReason.VALUES_CLIPPED: "values of its update were clipped to privacy.secureAggregation.clippingRange",
    WarningReason.COLUMN_CONSTANT: "a column has the same value in all of its rows; the site's log names it",
    WarningReason.VALUES_MISSING: "a column is mostly empty, or all its values count as other; the site's log names it",
    WarningReason.METRICS_WITHHELD: "it withholds metrics, so the federation's may not cover its held-out examples; "
    "the site's log says why",
    WarningReason.MODEL_UNCHANGED: "training did not change the model that it has merged; check the learning rate",
}


class Monitor:
    """Observes a run, and has no effect on it."""

    def __init__(
        self,
        spec: FederationSpec,
        registry: Registry,
        *,
        warnings: WarningList,
        membership: Membership,
        checkpoints: Checkpoints,
        results: Results,
    ) -> None:
        self._registry = registry
        self._warnings = warnings
        self._membership = membership
        self._checkpoints = checkpoints
        self._results = results
        self._unread_parameters = UnreadParameters(registry, warnings)
        self._asynchronous = spec.protocol.type is ProtocolType.ASYNCHRONOUS
        self._is_group = spec.parent is not None
        self._hides_participants = spec.noise.facts.secret_participants
        self._loop = asyncio.get_running_loop()
        self._lost: dict[str, str] = {}
        """Why learners were lost, until a round is committed after their return."""
        self.population = Population()

    def account(self, plan: Plan, *, of_result: bool = True) -> Account | None:
        """Return the learners' contributions to the run's result so far, or else to its last version.

        Returns None before the first round, and if participants are secret.
        """
        if plan.sampling_rate is not None or not self._membership.contributions:
            return None
        weights = self._results.result_weights if of_result else self._membership.weights
        return account_of(plan, weights, self._membership.members, self._membership.examples, self.population)

    def note_member(self, event: m.LearnerReady | m.LearnerLost) -> None:
        """Record that a learner has come or gone. Secret participants and sampled clients leave no record."""
        learner = self._registry.learners.get(event.learner)
        members = self._membership.members
        if learner is None or self._hides_participants or not self.population.is_known:
            return
        if isinstance(event, m.LearnerReady):
            members.put(learner.id, Member(event.examples, is_aggregator=learner.framework == AGGREGATOR))
        else:
            member = members.get(learner.id)._replace(is_away=True)
            if learner.has_left:
                member = member._replace(has_left=True, has_declined=learner.departure == LearnerState.DECLINED)
            members.put(learner.id, member)

    def warn(self, warning: m.Warn) -> None:
        if warning.message:
            self._warnings.add(warning.reason, warning.message, learner=warning.learner, round=warning.round)
        else:
            self._warnings.withdraw(warning.reason, warning.learner)

    def warn_of_rule(self, reason: WarningReason, message: str) -> None:
        """Add a warning about the round that is being aggregated. Rules call this on the engine's thread."""
        self._loop.call_soon_threadsafe(self.warn, m.Warn(reason, message, round=self._open_round))

    def reported(self, learner: str, warnings: Sequence[pb.LearnerWarning]) -> None:
        """Add or withdraw the warnings that a learner has sent. Malformed ones are ignored."""
        for warning in warnings[:MAX_WARNINGS_PER_LEARNER]:
            if not (re.fullmatch(WARNING_REASON, warning.reason) and re.fullmatch(_MEMBER_PATTERN, warning.member)):
                continue

            # A warning about a round must not reveal who has taken part in it, if that is secret.
            subject = f"{learner}/{warning.member}" if warning.member else learner
            round_number = warning.round
            if self._hides_participants and round_number:
                subject = ""
                round_number = 0

            message = warning.message or _DEFAULT_MESSAGES.get(warning.reason, _NOT_SHARED)
            if warning.withdrawn:
                self._withdraw(learner, warning, subject)
            elif warning.member:
                self._warnings.add(warning.reason, message, learner=subject, round=round_number, rounds=warning.rounds)
            elif warning.reason == WarningReason.PARAMETER_NOT_READ:
                pending_warning = m.Warn(WarningReason.PARAMETER_NOT_READ, message, subject, round_number)
                self._unread_parameters.report(learner, warning.settings, pending_warning)
            else:
                self._warnings.add(warning.reason, message, learner=subject, round=round_number)

    def _withdraw(self, learner: str, warning: pb.LearnerWarning, subject: str) -> None:
        """Withdraw a learner's warning if it is about a member of its group, or is ParameterNotRead."""
        if warning.member:
            self._warnings.withdraw(warning.reason, subject)
        elif warning.reason == WarningReason.PARAMETER_NOT_READ:
            self._unread_parameters.forget(learner)
            self._warnings.withdraw(warning.reason, subject)

    def observe(self, event: m.Event) -> None:
        """Note lost learners, and warn of undefined metrics and failed tasks. It gets every event of the machine."""
        match event:
            case m.LearnerLost(name):
                learner = self._registry.learners.get(name)
                if learner is not None and learner.activity != "Left":
                    self._lost[name] = learner.message
            case m.Evaluated(name, version, report) | m.EvaluatorReported(name, version, report):
                undefined = [metric for metric in report.undefined if metric not in report.sums]
                self._warn_of_left_out_metrics(name, version, report, undefined, "NaN or infinite")
            case m.UpdateVerified(task, _, names) if names:
                message = f"NaN or infinite in training, and not in the round's mean: {', '.join(names)}"
                self._warn_of_task(task, WarningReason.TRAINING_METRIC_LEFT_OUT, message, task.base_version + 1)
            case m.UpdateRejected(task, message):
                self._warn_of_task(task, WarningReason.UPDATE_REFUSED, message, task.base_version + 1)
            case m.TaskFailed(task, message) if task.kind is Kind.TRAIN:
                self._warn_of_task(task, _reason_of_failure(message), message, task.base_version + 1)
            case m.TaskFailed(task, message) if task.kind is Kind.INITIALISE:
                self._warn_of_task(task, _reason_of_failure(message), message, 0)
            case m.TaskFailed(task, message) if task.kind is Kind.EVALUATE:
                self._warn_of_task(task, WarningReason.EVALUATION_FAILED, message, task.base_version)
            case _:
                pass

    def _warn_of_task(self, task: TaskId, reason: WarningReason, message: str, number: int) -> None:
        """Add a warning about a task of round `number`. If participants are secret, it names no learner or round."""
        if self._hides_participants and task.kind is Kind.TRAIN:
            self._warnings.add(reason, message)
        else:
            # The learner supplies the id of a failed task, which may name a version that does not exist.
            self._warnings.add(reason, message, learner=task.learner, round=min(number, self._open_round))

    @property
    def _open_round(self) -> int:
        latest = self._checkpoints.latest
        return latest.version + 1 if latest else 0

    def _warn_of_left_out_metrics(
        self, learner: str, version: int, report: EvaluationReport, names: list[str], why: str
    ) -> None:
        """Warn that the federation's metrics `names` do not cover a learner's examples, if there are any."""
        if not names or not report.examples:
            return
        examples = f"its {report.examples} held-out examples"
        if report.only_for_means:
            learner = ""
            examples = "the held-out examples of a site that does not share its own metrics"
        message = f"the federation's {', '.join(names)} does not cover {examples}: the value there is {why}"
        number = min(version, self._open_round)
        self._warnings.add(WarningReason.METRIC_LEFT_OUT, message, learner=learner, round=number)

    def versions_missed(self, spec: FederationSpec, missed: m.VersionsMissed) -> None:
        """Warn that an evaluator has skipped versions, if this can affect the results.

        It cannot if there is only one evaluator, and neither the best version nor termination depends on its metrics.
        """
        criteria = (spec.evaluation.best, spec.termination.target_metric, spec.termination.plateau)
        evaluators_decide = any(
            criterion is not None and criterion.source is MetricSource.EVALUATORS for criterion in criteria
        )
        if evaluators_decide or self._registry.desired_evaluators > 1:
            message = f"it was busy or not connected, and skipped versions up to {missed.last}; metrics, the best "
            message += "version and termination do not use its examples for those"
            self._warnings.add(WarningReason.VERSIONS_SKIPPED, message, learner=missed.evaluator, round=missed.last)

    def after_round(self, commit: m.CommitRound) -> None:
        """Update the warnings after a round: about the final version, lost learners, and parameters that nobody
        reads."""
        for reason in FINAL_REASONS:
            self._warnings.withdraw(reason, "")
        for learner in commit.contributors:
            if learner in self._membership.contributions:
                self._warnings.withdraw(WarningReason.NEVER_CONTRIBUTED, learner)

        for learner in commit.lost:
            history = self._membership.histories.get(learner)
            # A group ends after its parent, which would never see what the group reports at its end.
            if history is not None and (history.rounds >= MISSED_ROUNDS or self._is_group):
                self._check_contribution(learner)

        self._check_lost(commit)
        self._unread_parameters.review(self._membership.contributions)

    def _check_lost(self, commit: m.CommitRound) -> None:
        """Warn of lost learners that the committed round has gone without. A learner that returns in time for its round
        has not changed the model."""
        for name, why in list(self._lost.items()):
            learner = self._registry.learners.get(name)
            is_away = learner is not None and (learner.unresponsive or not learner.ready)
            if not is_away:
                del self._lost[name]

            if self._hides_participants:
                if is_away:
                    self.warn(m.Warn(WarningReason.LEARNER_LOST, "training went on without a lost learner"))
                continue

            missed_round = (is_away or name in commit.lost) and name not in commit.contributors
            if missed_round and name in self._membership.contributions:
                message = f"training went on without it: {why or 'its connection was lost'}"
                self.warn(m.Warn(WarningReason.LEARNER_LOST, message, name, commit.number))

    def evaluated(self, known: m.RecordMetrics) -> None:
        """Warn of gaps in a version's metrics."""
        if known.source is MetricSource.LEARNERS:
            self._warnings.withdraw(WarningReason.NO_METRICS, "")
        self._check_coverage(known)
        self._check_sums(known)
        self._check_noise(known)

    def _check_coverage(self, known: m.RecordMetrics) -> None:
        """Warn of learners that lack some of the metrics. Sites that withhold metrics, or do not share them, do not say
        which ones are undefined."""
        names = {name for report in known.reports.values() for name in report.metrics} - {AT_MOST}
        names -= kept_metrics(known.reports.values())  # A site with one class has no AUC, but is in its total.
        names -= bound_names(bounded_names(names))
        for learner, report in known.reports.items():
            has_all_metrics = names <= report.metrics.keys()
            # An aggregator whose group has no held-out examples reports one example and no metrics.
            has_evaluated = bool(report.metrics) or report.examples > 1
            has_said_so = self._warnings.get(WarningReason.METRICS_WITHHELD, learner)
            if has_evaluated and not has_all_metrics and not has_said_so:
                reported = (report.metrics, bounded_names(report.metrics), report.sums, report.undefined)
                missing = sorted(names.difference(*reported))
                self._warn_of_left_out_metrics(
                    learner, known.version, report, missing, "undefined, withheld or not reported"
                )

    def _check_sums(self, known: m.RecordMetrics) -> None:
        """Warn of pooled metrics for which a learner sent no sums, or whose sums cannot be added up."""
        reason = WarningReason.POOLED_METRICS_INCOMPLETE
        reports = {learner: report for learner, report in known.reports.items() if report.examples > 0}
        pooled_names = {name for report in reports.values() for name in report.sums} - kept_metrics(reports.values())
        for learner, report in reports.items():
            if missing_names := sorted(pooled_names - report.sums.keys()):
                message = f"its examples are not in {', '.join(missing_names)}: it sent no sums for them"
                self._warnings.add(reason, message, learner=learner, round=known.version)

        if names_without_total := sorted(pooled_names - totals(reports.values()).keys()):
            names = ", ".join(names_without_total)
            message = f"{names} cannot be computed: learners have different numbers of classes or outputs"
            self._warnings.add(reason, message, round=known.version)

    def _check_noise(self, known: m.RecordMetrics) -> None:
        """Warn of private metrics that the noise hides. A group does not, because its histogram is only a part of its
        parent's."""
        if self._is_group:
            return
        counts = noisy_counts(totals(known.reports.values()))
        if counts is None:
            return
        hidden_metrics = [
            f"{name} (± {estimate.error:.2g})" for name, estimate in counts.estimates().items() if not estimate.is_shown
        ]
        if hidden_metrics:
            advice = "use `metisfl evaluate` on rows that need no protection, or hold out more rows in the next study"
            message = f"too few rows for {' and '.join(hidden_metrics)}; {advice}"
            self._warnings.add(WarningReason.TOO_FEW_ROWS, message, round=known.version)

    async def before_end(self, plan: Plan, final: int | None) -> None:
        """Add the warnings about the whole run, which ends with version `final`. A group's versions are judged by its
        parent."""
        self._unread_parameters.review(self._membership.contributions)
        if final and not self._is_group:
            account = self.account(plan)
            if account is not None and (message := account.examples_left_out(is_final=account.version == final)):
                self._warnings.add(WarningReason.EXAMPLES_LEFT_OUT, message)
        if self._membership.contributions:
            # The entry for unlisted learners is added again if there still are any.
            self._warnings.withdraw(WarningReason.NEVER_CONTRIBUTED, "")
            for learner in sorted(self._expected_learners()):
                self._check_contribution(learner)

    def _expected_learners(self) -> set[str]:
        """Return the learners that should have contributed: those that were selected, or were kept out by a problem.

        Asynchronous rounds record no selection, so all learners that have joined count there.
        """
        registry = self._registry
        joined = {
            name
            for name, learner in registry.learners.items()
            if self._asynchronous or learner.message or learner.failure
        }
        never_admitted = registry.refusals.keys() - registry.learners.keys()
        names = {*self._membership.histories, *joined, *never_admitted}
        return {name for name in names if group_of(name) not in registry.evaluators}

    def _check_contribution(self, learner: str) -> None:
        """Add the warning NeverContributed if no update of this learner is in the model."""
        if self.population.is_known and learner not in self._membership.contributions:
            history = self._membership.histories.get(learner)
            self._warnings.add(
                WarningReason.NEVER_CONTRIBUTED,
                f"no update of this learner is in the model: {self._cause(learner)}",
                learner=learner,
                round=history.last_round if history else 0,
                rounds=history.rounds if history else 0,
            )

    def _cause(self, name: str) -> str:
        """Return the most specific known reason why no update of a learner is in the model."""
        for reason in (WarningReason.UPDATE_REFUSED, WarningReason.TASK_REFUSED, WarningReason.TASK_FAILED):
            if warning := self._warnings.get(reason, name):
                return warning.message
        learner = self._registry.learners.get(name)
        known_cause = (learner.failure or learner.message) if learner else self._registry.refusals.get(name)
        return known_cause or "none arrived in time"


def _reason_of_failure(message: str) -> WarningReason:
    return WarningReason.TASK_REFUSED if message.startswith(POLICY_REFUSAL) else WarningReason.TASK_FAILED
