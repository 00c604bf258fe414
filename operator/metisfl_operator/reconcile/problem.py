"""A problem of an object, and the content of a condition."""

from dataclasses import dataclass

from metisfl_operator.reconcile.reasons import Reason


@dataclass(frozen=True)
class Problem:
    """Something that keeps a pod, a workload or a volume from working, with the object's name."""

    reason: Reason
    subject: str
    words: str

    @property
    def message(self) -> str:
        return f"{self.subject}: {self.words}"


@dataclass(frozen=True)
class Judgement:
    """The status, reason and message of a condition, before its generation and transition time are added."""

    holds: bool
    reason: str
    message: str
