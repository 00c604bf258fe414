"""Reads the committed rounds in pages and keeps them, so that only new rounds are requested."""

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
    rounds: list[RoundDocument] = []
    while True:
        # Controllers without support for pages ignore the parameters and return all rounds.
        page = [entry for entry in read(after, PAGE) if entry.number > after]
        rounds += page
        if len(page) != PAGE:
            return rounds
        after = page[-1].number


class RoundLog:
    """The committed rounds of one federation that have been read so far."""

    def __init__(self) -> None:
        self._rounds: list[RoundDocument] = []
        self._last_document: FederationDocument | None = None

    def follow(self, document: FederationDocument, read: ReadRounds) -> Sequence[RoundDocument]:
        """Read new rounds if `document` shows any, and return all rounds, oldest first. Raises what `read` raises;
        rounds that were read before are kept."""
        if self._last_document is None or _progress(document) != _progress(self._last_document):
            unchanged_rounds = self._rounds[: self._count_unchanged_rounds(document)]
            last_unchanged_number = unchanged_rounds[-1].number if unchanged_rounds else 0
            self._rounds = unchanged_rounds + read_rounds(read, after=last_unchanged_number)
            self._last_document = document
        return self._rounds

    def _count_unchanged_rounds(self, document: FederationDocument) -> int:
        """Return how many of the known rounds need not be read again, because their metrics cannot have changed.

        This saves the controller work, which for each round grows with the number of learners.
        """
        previous = self._last_document
        known_count = min(len(self._rounds), document.committed_rounds)
        settled_count = max(0, known_count - RECENT)
        if previous is None:
            return settled_count

        was_rolled_back = document.committed_rounds < previous.committed_rounds
        if document.evaluator_metrics or was_rolled_back:
            return settled_count
        if document.metrics == previous.metrics:
            return known_count
        if not previous.metrics:
            return settled_count

        # Learners evaluate one version after the other, so the rounds before the oldest of these versions are final.
        oldest_version = min(metric.version for metric in (*previous.metrics, *document.metrics))
        return max(settled_count, min(known_count, oldest_version - 1))

    @property
    def known(self) -> Sequence[RoundDocument]:
        return self._rounds


def _progress(document: FederationDocument) -> object:
    """Return the fields of the document whose change means that rounds have to be read again."""
    return document.committed_rounds, document.metrics, document.evaluator_metrics
