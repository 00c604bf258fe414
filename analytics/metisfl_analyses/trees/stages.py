"""The stages of boosted trees, decoded from their questions. The keys are part of the protocol."""

from dataclasses import dataclass

from metisfl.extensions.analysis import Question

HALVES = "halves"
"""The key of a question that asks for the histograms of only one of each two siblings.

The controller computes the other by subtracting it from their parent's.
"""


@dataclass(frozen=True)
class DescribingFeatures:
    """The stage in which sites send counts and moments."""


@dataclass(frozen=True)
class Binning:
    """The stage in which sites send a fine histogram of each feature, and one of the outcome."""


@dataclass(frozen=True)
class CheckingCuts:
    """The stage in which sites say, for each cut between two bins of a feature, on which sides they have rows."""


@dataclass(frozen=True)
class Growing:
    """The stage in which sites send the histograms of one level of the last tree."""

    level: int
    only_halves: bool


@dataclass(frozen=True)
class Evaluating:
    """The stage in which sites send the sums for the metrics of their held-out rows."""


def stage_of(question: Question, depth: int) -> DescribingFeatures | Binning | CheckingCuts | Growing | Evaluating:
    """Decode the stage of a question. Raises AnalysisError."""
    if "grids" not in question:
        return DescribingFeatures()
    if "sides" in question:
        return CheckingCuts()
    if "cuts" not in question:
        return Binning()
    level = int(question.checked("level", (), 0, depth))
    if level == depth:
        return Evaluating()
    return Growing(level, only_halves=level > 0 and HALVES in question)
