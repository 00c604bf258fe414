"""What a federation does, with one row of facts for each kind."""

from collections.abc import Sized
from dataclasses import dataclass
from enum import Enum

from metisfl.spec.table import StatisticsMode


@dataclass(frozen=True)
class KindProperties:
    has_rounds: bool = False
    """Learners train in rounds, so `protocol`, `aggregation` and `termination.maxRounds` apply."""
    has_model: bool = False
    goal: str = ""
    """For a kind without rounds, what the federation does, as a phrase for a summary. It may contain `{analyses}`."""
    result: str = ""
    """For a kind without a model, what the coordinator gets, as a phrase for an offer."""
    reason: str = ""
    """For a kind without rounds, the RunReason with which the federation completes.

    No edit of `termination` continues it.
    """
    advice: str = ""
    """The advice for a user who wants to continue such a federation. It follows the words "to continue it"."""


class Kind(Enum):
    TRAINING = KindProperties(has_rounds=True, has_model=True)
    VALIDATION = KindProperties(
        has_model=True,
        goal="evaluates the initial model",
        reason="ModelEvaluated",
        advice="create another federation, with the same initialModel",
    )
    STATISTICS = KindProperties(
        goal="collects the statistics of the table",
        result="only statistics",
        reason="StatisticsCollected",
        advice="create another federation: this one only collects statistics",
    )
    ANALYSES = KindProperties(
        goal="analyses {analyses}",
        result="the results of the analyses",
        reason="AnalysesComplete",
        advice="you would need other analyses, which are fixed",
    )

    @property
    def facts(self) -> KindProperties:
        return self.value


def kind_of(analyses: Sized | None, statistics: str | None, *, evaluates_only: bool = False) -> Kind:
    """The kind that follows from `spec.analyses` and `table.statistics`. The constraints allow only one at a time."""
    if analyses:
        return Kind.ANALYSES
    if statistics == StatisticsMode.ONLY:
        return Kind.STATISTICS
    return Kind.VALIDATION if evaluates_only else Kind.TRAINING
