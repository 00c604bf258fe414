"""Follows the privacy that a federation spends (`spec.privacy.differentialPrivacy`)."""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import numpy as np

from metisfl.api import PrivacyDocument
from metisfl.api.warnings import WarningReason
from metisfl.differential_privacy.accountant import Divergences, as_divergences, epsilon_of
from metisfl.differential_privacy.budget import Budget, BudgetSpentError
from metisfl.differential_privacy.shares import metrics_cost, statistics_cost
from metisfl.federation.guarantee import guarantee_of
from metisfl.federation.sources import Sources
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.transport import CodecName
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.privacy.shared_noise import SharedSteps
from metisfl_controller.conductor.privacy.spenders import Spenders
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.parts.found_at_start import FoundAtStart
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.privacy import Spent
from metisfl_controller.state.store import Store

_UNTIL_REPORTED = "the run was restored from a backup, and not every site has reported its ε since"


@dataclass(frozen=True)
class PlannedRound:
    """The noise that is planned for a round with unit Learner. `after` is the budget once the round is charged."""

    noise_multiplier: float
    expected_participants: float
    after: Budget


class PrivacyAccount:
    """Records the privacy that has been spent, if the federation has differential privacy. With unit Example or Person,
    learners enforce their own budgets and report what they spent. With unit Learner, the budget is enforced here."""

    def __init__(
        self,
        spec: FederationSpec,
        *,
        found: FoundAtStart,
        evaluated_versions: Iterable[int],
        store_thread: StoreThread,
        membership: Membership,
        warnings: StoredWarnings,
        metrics: ControllerMetrics,
        background: Background,
    ) -> None:
        self._spec = spec.differential_privacy
        self.noise = spec.noise
        self._guarantee = guarantee_of(spec)
        self._holds_models = spec.transport.codec is CodecName.INT4
        """Learners may then evaluate several models for one version, so all evaluations count from the first on."""
        self._evaluated_versions = set(evaluated_versions)
        """The versions that learners were asked to evaluate."""
        self._found = found
        self._store_thread = store_thread
        self._membership = membership
        self._warnings = warnings
        self._metrics = metrics
        self._background = background
        self._spenders = Spenders(store_thread, membership, background)
        self._evaluated_before: dict[str, int] = {}
        """For late learners: the newest version that had been evaluated when they joined."""
        self._private_statistics = spec.table is not None and spec.table.is_private
        self.shared = (
            SharedSteps(spec, found.shared_cost, store_thread, background) if self.noise.facts.shared else None
        )
        self._planned: PlannedRound | None = None
        self._noise_range: tuple[float, ...] = ()
        """The lowest and the highest noise multiplier so far. The lowest is 0 if some are not known."""
        self._saving = False
        self.spent = found.spent_before
        self._update_gauges()

    @property
    def document(self) -> PrivacyDocument | None:
        if self._guarantee is None:
            return None
        spent_fields: dict[str, Any] = {"epsilon": self._epsilon, "unknown": self._warnings.unknown_privacy}
        spent_fields["noise_multipliers"] = self.noise_multipliers or None
        if self.shared is not None:
            spent_fields["epsilon_without_masks"] = max(self._epsilon, self.shared.epsilon_without_masks)
        return self._guarantee.model_copy(update=spent_fields)

    @property
    def noise_multipliers(self) -> tuple[float, ...]:
        """The lowest and the highest noise multiplier of all trainings; empty unless all are known."""
        return self._noise_range if all(self._noise_range) else ()

    @property
    def _epsilon(self) -> float:
        """The ε that has been spent: the larger of the cost of training and the cost of evaluation.

        The two are not added, because a row is either trained on or held out.
        """
        assert self._spec is not None
        evaluation_epsilon = 0.0
        delta = float(self._spec.delta)
        if allowed_versions := self._spec.private_evaluations:
            with suppress(BudgetSpentError):
                # With held models, the first evaluated version is charged the whole budget for metrics.
                planned_versions = 1 if self._holds_models else allowed_versions
                used_share = min(len(self._evaluated_versions) / planned_versions, 1)
                evaluation_epsilon = epsilon_of(metrics_cost(float(self._spec.epsilon), delta, used_share), delta)
        return max(self.spent.epsilon, evaluation_epsilon)

    async def start(self, sources: Sources, *, newest_version: int | None, is_group: bool) -> None:
        """Load the learners' privacy records, and warn if their rows may have cost more than these say.

        This also records how the data is divided. Raises StateError.
        """
        if self.noise.facts.at_learners:
            await self._spenders.start(has_model=newest_version is not None)
        self._noise_range = await self._store_thread.run(lambda store: store.privacy.noise_range())
        has_trained_version = bool(newest_version)
        if has_trained_version and not self._noise_range:
            self._noise_range = (0.0, 0.0)  # An earlier release did not record them.

        # A group does not warn, because its parent also continues an earlier federation, and reports that.
        continues_earlier_federation = bool(self._found.earlier_uids)
        if continues_earlier_federation and not is_group and not self._warnings.unknown_privacy:
            if has_trained_version and not self.spent.divergences.any():
                self.cannot_know("the versions before this federation were trained without differential privacy")
            else:
                self.cannot_know("learners may have spent more than the continued archive or claim records")

        await self.divide(sources)

    async def restored(self, spec: FederationSpec) -> None:
        """Record that more may have been spent after the backup from which the run continues. Raises StateError.

        Only external sites can report that later: other learners' records may have been restored, too, and sites do
        not report the cost of private metrics.
        """
        if self._spec is None or spec.parent is not None:  # A group's parent has the ε that the group has reported.
            return
        only_sites = all(group.external for group in spec.training_groups)
        if only_sites and self.noise.facts.at_learners and not self._spec.private_evaluations:
            self.cannot_know(_UNTIL_REPORTED)
        else:
            self.cannot_know("the run was restored from a backup, which lacks what was spent after it")
        await self._warnings.save()

    def _withdraw_restore(self) -> None:
        """Remove the reason that ends with the sites' reports."""
        reasons = self._warnings.unknown_privacy.split("; ")
        reasons.remove(_UNTIL_REPORTED)
        if reasons:
            self._warnings.add(WarningReason.EARLIER_PRIVACY_UNKNOWN, "; ".join(reasons))
        else:
            self._warnings.withdraw(WarningReason.EARLIER_PRIVACY_UNKNOWN, "")
        self._update_gauges()

    async def divide(self, sources: Sources) -> None:
        """Record how the data is divided, and warn if that moves rows that learners have trained on. Raises
        StateError."""
        stored_plan = await self._store_thread.run(lambda store: store.partitions.plan())
        stored_division = await self._store_thread.run(lambda store: store.partitions.division())
        # A removed group keeps its entry, because it may return with the rows that it had.
        division = {**(stored_division or {}), **sources.division}
        has_changed = stored_plan != sources.plan or stored_division != division
        if stored_plan is not None and has_changed:
            have_moved = sources.moves(self._membership.histories, stored_plan, stored_division)
            if have_moved:
                self._warnings.add(
                    WarningReason.PARTITIONS_CHANGED,
                    "learners have other partitions than in earlier rounds, so held-out rows may have been trained on",
                )
            # A budget must also hold for code that takes its rows by context.partition from data that it finds itself.
            if have_moved or stored_plan.moves(self._membership.histories, sources.plan):
                self.cannot_know("rows have moved to learners whose budgets do not include what these rows have cost")

        await self._warnings.save()
        if has_changed:
            await self._store_thread.run(lambda store: store.partitions.record(sources.plan, division))

    def cannot_know(self, why: str) -> None:
        """Record why more may have been spent than is reported. The list of warnings stores all reasons."""
        if self._spec is None:
            return
        earlier_reasons = self._warnings.unknown_privacy
        if why not in earlier_reasons:
            reasons = f"{earlier_reasons}; {why}" if earlier_reasons else why
            self._warnings.add(WarningReason.EARLIER_PRIVACY_UNKNOWN, reasons)
            self._update_gauges()

    async def charge_statistics(self) -> None:
        """Record the cost of private statistics before learners pay it, because they only report it with their first
        update. Raises BudgetSpentError and StateError."""
        assert self._spec is not None
        cost = statistics_cost(float(self._spec.epsilon), float(self._spec.delta))
        self._set_spent(self.spent.at_least(Spent(epsilon_of(cost, float(self._spec.delta)), cost)))
        await self._store_thread.run(self._save)

    def joined(self, learner: str, spec: FederationSpec) -> None:
        """Note that a learner that trains has joined. `spec` is the one in effect."""
        if self.noise.facts.at_learners and self._spenders.joined(learner, spec):
            self._evaluated_before[learner] = max(self._evaluated_versions, default=-1)

    def evaluates(self, version: int, learner: str) -> None:
        """Count the cost of asking a learner for the metrics of this version."""
        if self._spec is None:
            return
        allowed_versions = self._spec.private_evaluations
        if not allowed_versions:
            return
        if version not in self._evaluated_versions:
            self._evaluated_versions.add(version)
            self._update_gauges()

        # Each version counts once, and only a learner's own record keeps it from evaluating too many.
        is_repeated = version <= self._evaluated_before.get(learner, -1)
        may_exceed_budget = is_repeated or self._holds_models or len(self._evaluated_versions) > allowed_versions
        if self._spenders[learner].is_late and may_exceed_budget:
            self.cannot_know("if a learner that joined late had another name before, its held-out rows have paid twice")

    def warned(self, reasons: Collection[str]) -> None:
        """Note those of a learner's warnings that make the record of the spent privacy incomplete."""
        if self._spec is not None and self._spec.private_evaluations and WarningReason.SPLIT_CHANGED in reasons:
            self.cannot_know("rows have moved between training and evaluation, and may have paid for both")
        if WarningReason.BUDGET_RECORD_LOST in reasons:
            self.cannot_know("a learner has lost track of some of the budget that it has spent")
        if WarningReason.DATASET_SHARED in reasons:
            self.cannot_know("several learners use one data set, whose rows pay for each of them")
        if WarningReason.EARLIER_PRIVACY_UNKNOWN in reasons:
            self.cannot_know("the group behind an aggregator may have spent more than it reports")

    def fill(self, task: pb.Task, learner: str, rounds: int, is_connected: Callable[[str], bool]) -> None:
        """Add to a TRAIN task what the learner needs to plan its privacy budget. `rounds` is the last planned round."""
        if not self.noise.facts.at_learners:
            return
        self._spenders.trains(learner)
        if not all(map(is_connected, self._spenders.earlier_names(learner))):
            self.cannot_know(
                "a learner that joined late may replace one that is gone, and has not reported its last training"
            )

        task.privacy.rounds = rounds
        task.privacy.reported_epsilon = self._spenders[learner].epsilon
        task.privacy.has_unreported = self._spenders.has_unreported(learner)
        max_divergences = self._max_divergences_of(learner)
        if max_divergences.any():
            task.privacy.divergences.extend(max_divergences)

    def _max_divergences_of(self, learner: str) -> Divergences:
        """Return the most that a learner's rows can have cost, in case it has no record of its own."""
        assert self._spec is not None
        if self._spenders.may_have_spent(learner):
            return self.spent.divergences
        divergences = as_divergences()
        if self._found.earlier_uids:
            # It may have taken part in the earlier federation under another name.
            divergences = self._found.spent_before.divergences
        if self._private_statistics:
            with suppress(BudgetSpentError):
                divergences = np.maximum(
                    divergences, statistics_cost(float(self._spec.epsilon), float(self._spec.delta))
                )
        return divergences

    def reported(self, learner: str, report: pb.TrainingReport) -> None:
        """Record what a learner reports to have spent with an update, whether or not the update counts. The store
        writes in order, so the loss is on disk before a version or a masked sum that contains the update."""
        if not self.noise.facts.at_learners:
            return
        self._spenders.reported(learner, report.privacy.epsilon)
        if report.HasField("privacy"):  # The initial model has no noise.
            self._note_noise(report.privacy.noise_multipliers or [0.0])
        spent = Spent(report.privacy.epsilon, as_divergences(report.privacy.divergences), report.privacy.order or None)
        if self.shared is not None:
            self.shared.reported(spent)

        if not self.spent.covers(spent):
            self._set_spent(self.spent.at_least(spent))
            if not self._saving:
                self._saving = True
                self._background.start(self._store_thread.run(self._save))
        if _UNTIL_REPORTED in self._warnings.unknown_privacy.split("; ") and self._spenders.have_all_reported:
            self._withdraw_restore()

    def plan_round(self, plan: Plan, version: int) -> bool:
        """Return whether the budget allows a round from this version.

        With unit Learner, this also chooses the round's noise, and keeps it for `charge_round`.
        """
        if self._spec is None or plan.sampling_rate is None:
            return True
        rate = plan.sampling_rate
        population = sum((plan.group_sizes or {}).values())
        budget = Budget(float(self._spec.epsilon), float(self._spec.delta), self.spent.divergences, self.spent.order)
        try:
            noise = float(self._spec.noise_multiplier or 0)
            if not noise:
                remaining_rounds = plan.max_rounds - version
                noise = budget.noise_for(rate, 1, remaining_rounds, plan.max_rounds)
            self._planned = PlannedRound(
                noise_multiplier=noise, expected_participants=rate * population, after=budget.charged(rate, noise, 1)
            )
        except BudgetSpentError:
            return False
        return True

    async def charge_round(self) -> PlannedRound:
        """Charge the planned round to the privacy budget, and return it once the cost is on disk. Raises StateError."""
        planned = self._planned
        self._planned = None
        assert planned is not None
        self._set_spent(Spent(planned.after.spent_epsilon, planned.after.spent, planned.after.order))
        self._note_noise([planned.noise_multiplier])
        await self._store_thread.run(self._save)
        return planned

    def _note_noise(self, multipliers: Collection[float]) -> None:
        """Extend the range of the noise multipliers, and begin to store it if it has changed."""
        known = [*self._noise_range, *multipliers]
        noise_range = min(known), max(known)
        if noise_range != self._noise_range:
            self._noise_range = noise_range
            self._background.start(self._store_thread.run(lambda store: store.privacy.write_noise_range(*noise_range)))

    def _set_spent(self, spent: Spent) -> None:
        self.spent = spent
        self._update_gauges()

    def _update_gauges(self) -> None:
        if self._spec is not None:
            incomplete = bool(self._warnings.unknown_privacy)
            self._metrics.privacy(self._epsilon, float(self._spec.epsilon), incomplete=incomplete)

    def _save(self, store: Store) -> None:
        # Reset first, so that a later change is either in this write or in another one.
        self._saving = False
        store.privacy.write(self.spent)
