"""Why a federation ends."""

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.faults import Fault
from metisfl.spec.termination import MetricSource


@dataclass(frozen=True)
class Conclusion:
    """Why a federation ends. `message` is a sentence for users."""

    reason: RunReason
    message: str
    complete: bool = True
    """False if the federation has failed."""
    fault: Fault | None = None
    """The fault that is the cause of the failure, if one is."""


STOPPED_WITHOUT_MODEL = Conclusion(RunReason.STOPPED, "a user stopped the run before there was a model", complete=False)


def metric_name(name: str, source: MetricSource) -> str:
    """The name of a metric in messages."""
    return f"evaluators' {name}" if source is MetricSource.EVALUATORS else name
