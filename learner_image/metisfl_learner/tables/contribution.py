"""How a learner's constructor tells the session that the federation's statistics are needed first."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Protocol

from metisfl.wire.sums import Summands
from metisfl_learner.warnings.pending_warnings import PendingWarnings

if TYPE_CHECKING:
    from metisfl.proto.v1 import controller_pb2 as pb
    from metisfl.sites.row_sets import UsedRows


class Contribution(Protocol):
    """A learner's part in the statistics or the analyses. Its methods run in the learner's thread, and may block."""

    @property
    def rows(self) -> int | None:
        """Number of the site's own training rows; None for an aggregator."""

    def count_rows(self) -> int:
        """Return the number of training rows in the answers. An aggregator waits for its group. Raises ValueError."""

    def answer(self, question: str) -> Summands:
        """Return this learner's summands for a question, which is JSON of `metisfl.tables.questions` or
        `metisfl_analyses.sums`. Raises ValueError."""

    def federation_ended(self, reason: str, statistics: str) -> None:
        """Handle the end of a federation that has not trained. `statistics` is JSON, or empty if there are none."""


class StatisticsNeeded(BaseException):
    """Raised to end a learner's constructor, which is called again once the statistics are known. Do not catch it.

    It is not an Exception, so that `except Exception` in a learner's code does not catch it.
    """

    def __init__(
        self,
        contribution: Contribution,
        used_rows: Callable[[], UsedRows] | None = None,
        *,
        varies: Callable[[str], bool] = lambda column: False,
        persons: int | None = None,
    ) -> None:
        super().__init__("the federation's statistics are not known yet")
        self.contribution = contribution
        self.used_rows = used_rows
        """Returns the rows that a site uses, with analyses only after its first answer. It may be called from any
        thread."""
        self.varies = varies
        """See `SiteRows.varies`."""
        self.persons = persons
        """The number of persons in the rows of a site's statistics, if its table names them."""
        self.fingerprints: Sequence[pb.SourceFingerprint] = ()
        self.warnings = PendingWarnings()
        """The constructor's warnings so far. They go with the sums, because the federation may end after these."""
