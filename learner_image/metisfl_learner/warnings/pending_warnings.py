"""The warnings of a learner, until its session sends them to the controller."""

import re
from dataclasses import dataclass

from metisfl.faults import Fault
from metisfl.wire.limits import MAX_WARNINGS_PER_LEARNER, WARNING_REASON
from metisfl_learner.warnings.harmless_warnings import HARMLESS


@dataclass(frozen=True)
class PendingWarning:
    """The fields of `LearnerWarning` in controller.proto."""

    reason: str
    message: str
    round: int
    member: str = ""
    rounds: int = 0
    withdrawn: bool = False
    settings: tuple[str, ...] = ()


_MAX_WITH_MEMBERS = MAX_WARNINGS_PER_LEARNER - 8
"""The limit for entries from the learners of a group. It leaves room for the aggregator's own warnings."""

_TOO_MANY = PendingWarning("TooManyWarnings", "there are further warnings; see the logs at this site", 0)


class PendingWarnings:
    """The latest warning for each reason.

    Any thread may add one. It relies on atomic operations of `dict` and has no lock, so that users' code can copy and
    pickle its LearnerContext.
    """

    def __init__(self, *, private_study: bool = False, accept: frozenset[str] = frozenset()) -> None:
        self._accept = accept
        self._private_study = private_study
        self.round = 0
        """The round of the learner's latest training task."""
        self._latest: dict[tuple[str, str], PendingWarning] = {}
        self._withheld: dict[str, str] = {}
        """The messages that are not sent, by reason. They are kept apart, so that they cannot cause TooManyWarnings
        either."""

    def add(
        self,
        reason: str,
        message: str,
        *,
        harmless: bool = False,
        member: str = "",
        rounds: int = 0,
        withdrawn: bool = False,
        settings: tuple[str, ...] = (),
    ) -> bool:
        """Add a warning, and return whether its message is new. Raises ValueError if the reason is not in CamelCase.

        A private study sends the warning only if it is `harmless`, or if its reason is in HARMLESS.
        """
        if not re.fullmatch(WARNING_REASON, reason):
            raise ValueError(f"the reason of a warning must be a name in CamelCase, such as RowsDropped: {reason!r}")

        if not harmless and self._withholds(reason):
            is_new = self._withheld.get(reason) != message
            self._withheld[reason] = message
            return is_new

        previous = self._latest.get((reason, member))
        # One entry is always left for TooManyWarnings.
        limit = _MAX_WITH_MEMBERS if member else MAX_WARNINGS_PER_LEARNER - 1
        if previous is None and not self._make_room(limit):
            self._latest[_TOO_MANY.reason, ""] = _TOO_MANY
        else:
            self._latest[reason, member] = PendingWarning(
                reason, message, round=self.round, member=member, rounds=rounds, withdrawn=withdrawn, settings=settings
            )
        return previous is None or previous.message != message

    def stops(self, fault: Fault) -> bool:
        """Return whether a fault must stop the learner. It must not if that would reveal something about the rows."""
        return fault not in self._accept and not self._withholds(fault)

    def _withholds(self, reason: str) -> bool:
        return self._private_study and reason not in HARMLESS

    def _make_room(self, limit: int) -> bool:
        """Remove the withdrawals of earlier rounds, and return whether there are now fewer entries than the limit."""
        for warning in self.latest:
            if warning.withdrawn and warning.round < self.round:
                self._latest.pop((warning.reason, warning.member), None)
        return len(self._latest) < limit

    @property
    def latest(self) -> list[PendingWarning]:
        """The warnings to send."""
        return list(self._latest.copy().values())

    @property
    def messages(self) -> dict[str, str]:
        """The latest message for each reason, including those that are not sent."""
        return self._withheld | {warning.reason: warning.message for warning in self.latest}
