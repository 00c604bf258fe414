"""Faults: evidence that a result would be wrong, or data be lost. A fault stops the work until it is accepted.

If the right action is clear, the product takes it instead, and a mere suspicion is a warning (`api.warnings`). An
accepted fault is reported like a warning of its name, and the result has a caveat.
"""

from __future__ import annotations

from enum import StrEnum


class Fault(StrEnum):
    """The values of `spec.accept`. `hack/api-docs` lists them in docs/reference/warnings.md."""

    UNITS_DIFFER = "UnitsDiffer"
    """A site's column has another unit or coding than at the other sites."""
    MODEL_DIVERGED = "ModelDiverged"
    """The loss of the run's result is not finite, or more than twice the first loss. The run fails at its end, and
    keeps its versions."""
    SELECTION_METRIC_MISSING = "SelectionMetricMissing"
    """Learners report metrics, but not the one that spec.selection depends on. If this is accepted, the selection only
    uses their numbers of examples."""
    TERMINATION_METRIC_MISSING = "TerminationMetricMissing"
    """Learners or evaluators report metrics, but not the one that spec.termination or evaluation.best depends on. If
    this is accepted, that setting has no effect."""


NAMES = frozenset(fault.value for fault in Fault)


def stop_message(fault: str, problem: str, *, accept_with: str = "") -> str:
    """Return the message with which a fault stops the work.

    `problem` says what is wrong, where, and how to repair it. `accept_with` replaces the advice to edit the spec.
    """
    accept_with = accept_with or f"add {fault} to the list spec.accept"
    return f"{fault}: {problem}. To go on anyway, {accept_with}"
