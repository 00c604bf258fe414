"""Ends a federation that has had too few learners for too long."""

from collections.abc import Collection
from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.text import listed
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.names import by_number


@dataclass
class TooFewLearners:
    """Measures how long there have been too few learners. The time starts when there are too few learners, and starts
    again when the controller restarts, because learners have to reconnect."""

    minimum: int
    seconds: float | None
    """The limit in seconds; None if there is no limit."""
    _too_few_since: float | None = None

    def judge(self, ready: Collection[str], now: float, awaited: Collection[str] = ()) -> Conclusion | None:
        """Return a conclusion if the time is over. Call this at every step. `ready` are the learners that are connected
        and can work, and `awaited` the absent sites that an open round is waiting for."""
        has_enough = len(ready) >= self.minimum and not awaited
        if self.seconds is None or has_enough:
            self._too_few_since = None
            return None
        if self._too_few_since is None:
            self._too_few_since = now
        if now - self._too_few_since < self.seconds:
            return None

        if awaited:
            message = f"for {self.seconds:g} seconds too few learners were there; missing: {listed(awaited)}"
            return Conclusion(RunReason.TOO_FEW_LEARNERS, message, complete=False)
        ready_in_words = f": {', '.join(by_number(ready))}" if ready else ""
        return Conclusion(
            RunReason.TOO_FEW_LEARNERS,
            f"for {self.seconds:g} seconds fewer than {self.minimum} learners were ready; "
            f"now {len(ready)}{ready_in_words}",
            complete=False,
        )
