"""Reads the committed rounds in pages and keeps them, so that only new rounds are requested."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from metisfl.api.documents import FederationDocument, RoundDocument

PAGE = 200
"""Number of rounds per request."""

RECENT = 20
"""Maximum number of latest rounds to read again, because metrics of a version arrive after its round, and those of
evaluators later still."""

ReadRounds = Callable[[int, int], Sequence[RoundDocument]]
"""A function that calls `GET /v1/rounds` with `after` and `limit`, and returns up to `limit` rounds after that
number.
"""


def read_rounds(read: ReadRounds, after: int = 0) -> list[RoundDocument]:
    """All rounds with numbers above `after`, oldest first."""
    found: list[RoundDocument] = []
    while True:
        # Controllers without support for pages ignore the parameters and return all rounds.
        page = [entry for entry in read(after, PAGE) if entry.number > after]
        found += page
        if len(page) != PAGE:
            return found
        after = page[-1].number


class RoundLog:
    """The committed rounds of one federation that have been read so far."""

    def __init__(self) -> None:
        self._rounds: list[RoundDocument] = []
        self._as_of: FederationDocument | None = None

    def follow(self, document: FederationDocument, read: ReadRounds) -> Sequence[RoundDocument]:
        """Read new rounds if `document` shows any, and return all rounds, oldest first. Raises what `read` raises;
        rounds that were read before are kept."""
        if self._as_of is None or _progress(document) != _progress(self._as_of):
            kept = self._rounds[: self._unchanged(document)]
            last_kept = kept[-1].number if kept else 0
            self._rounds = kept + read_rounds(read, after=last_kept)
            self._as_of = document
        return self._rounds

    def _unchanged(self, document: FederationDocument) -> int:
        """Return how many of the known rounds need not be read again, because their metrics cannot have changed.

        This saves the controller work, which for each round grows with the number of learners.
        """
        previous = self._as_of
        known = min(len(self._rounds), document.committed_rounds)
        before_recent = max(0, known - RECENT)
        if previous is None or document.evaluator_metrics or document.committed_rounds < previous.committed_rounds:
            return before_recent
        if document.metrics == previous.metrics:
            return known
        if not previous.metrics:
            return before_recent
        # Learners evaluate one version after the other.
        oldest_version = min(metric.version for metric in (*previous.metrics, *document.metrics))
        return max(before_recent, min(known, oldest_version - 1))

    @property
    def known(self) -> Sequence[RoundDocument]:
        return self._rounds


def _progress(document: FederationDocument) -> object:
    return document.committed_rounds, document.metrics, document.evaluator_metrics
