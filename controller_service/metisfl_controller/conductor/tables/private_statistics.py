"""Asks the two questions of `table.statistics: Private`. The learners add the noise, and pay for it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from metisfl.api.statistics import StatisticsDocument
from metisfl.api.warnings import WarningReason
from metisfl.differential_privacy.budget import BudgetSpentError
from metisfl.differential_privacy.shares import statistics_noise
from metisfl.spec import FederationSpec
from metisfl.tables.private_statistics import NoisyMeans, PrivateMeans, TrainingPlan
from metisfl.tables.questions import Question
from metisfl.text import listed
from metisfl.wire.sums import SumError, Summands
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.state.parts.found_at_start import FoundAtStart
from metisfl_controller.state.warnings import WarningList


@dataclass(frozen=True)
class PrivateStatistics:
    spec: FederationSpec
    account: PrivacyAccount
    found: FoundAtStart
    warnings: WarningList

    async def collect(self, total: Callable[[Question], Awaitable[Summands]]) -> StatisticsDocument:
        """Ask both questions, and return the statistics. `total` adds up the answers to a question. Raises SumError and
        StateError."""
        table = self.spec.derived_table
        privacy = self.spec.differential_privacy
        plan = self._training_plan()
        assert table is not None
        assert privacy is not None

        try:
            noise = statistics_noise(float(privacy.epsilon), float(privacy.delta))
        except BudgetSpentError:
            raise SumError("no amount of noise keeps them within the privacy budget; raise epsilon or delta") from None
        await self.account.charge_statistics()

        # The first question is for the means, and the second for the deviations from them.
        means = NoisyMeans.of(table, await total(PrivateMeans(plan=plan)), noise)
        document = means.document(await total(means.deviations(plan)), privacy.unit)

        noisy_columns = [f"'{column.name}'" for column in document.columns if column.too_few_rows]
        if noisy_columns:
            self.warnings.add(
                WarningReason.STATISTICS_TOO_NOISY,
                "the noise is larger than the spread of these columns, so their scale is only an upper bound: "
                f"{listed(noisy_columns)}; narrower bounds, fewer columns or more rows help",
            )
        return document.model_copy(update={"epsilon": float(privacy.epsilon), "delta": float(privacy.delta)})

    def _training_plan(self) -> TrainingPlan:
        training = self.spec.training
        return TrainingPlan(
            rounds=self.spec.termination.max_rounds,
            batch_size=training.batch_size,
            epochs=training.epochs_or_default,
            steps=training.steps,
            divergences=self.found.spent_before.divergences.tolist() if self.found.earlier_uids else [],
        )
