"""Faults: evidence that a result would be wrong, or data be lost. A fault stops the work until it is accepted.

If the right action is clear, the product takes it instead, and a mere suspicion is a warning (`api.warnings`). An
accepted fault is reported like a warning of its name, and the result has a caveat.
"""

from __future__ import annotations

from enum import StrEnum


class Fault(StrEnum):
    """The values of `spec.accept`. `hack/api-docs` lists them in docs/reference/warnings.md."""

    MODEL_DIVERGED = "ModelDiverged"
    """The loss of the run's result is not finite, or more than twice the first loss. The run fails at its end, and
    keeps its versions."""
    SELECTION_METRIC_MISSING = "SelectionMetricMissing"
    """Learners report metrics, but not the one that spec.selection depends on. If this is accepted, the selection only
    uses their numbers of examples."""
    TERMINATION_METRIC_MISSING = "TerminationMetricMissing"
    """Learners or evaluators report metrics, but not the one that spec.termination or evaluation.best depends on. If
    this is accepted, that setting has no effect."""
    UNITS_DIFFER = "UnitsDiffer"
    """One numeric input of a site is many times larger or smaller than at the other sites, while the other inputs and
    the outcome agree."""
    ROWS_LOST = "RowsLost"
    """A site would not use a part of its data: rows between stray quotation marks, a second sheet with nearly the same
    columns, or more than 5 % of its images, which cannot be read."""
    NEGATIVE_TARGETS = "NegativeTargets"
    """The model of a project from `metisfl new` predicts no negative value, and a site has negative targets."""
    ROWS_REPEATED = "RowsRepeated"
    """Several learners read the same file for spec.analyses, so its rows would count several times."""
    ESTIMATES_MISSING = "EstimatesMissing"
    """An analysis has no estimates, for example because they are withheld. The other results are complete."""


NAMES = frozenset(fault.value for fault in Fault)


def stop_message(fault: str, problem: str, *, accept_with: str = "") -> str:
    """Return the message with which a fault stops the work.

    `problem` says what is wrong, where, and how to repair it. `accept_with` replaces the advice to edit the spec.
    """
    accept_with = accept_with or f"add {fault} to the list spec.accept"
    return f"{fault}: {problem}. To go on anyway, {accept_with}"
