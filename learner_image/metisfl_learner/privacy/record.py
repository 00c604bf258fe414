"""Enforces the limits of a site's policy that hold for a data set, over all federations (`metisfl.sites.record`)."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from metisfl.sites.budget_file import RecordError
from metisfl.sites.record import LIMITS, NOUNS, Counted, Record
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.rules import PolicyError


@contextmanager
def fatal_if_unusable() -> Iterator[None]:
    """Turns RecordError into FatalError."""
    try:
        yield
    except RecordError as error:
        raise FatalError(ExitCode.SETTINGS, str(error)) from error


@dataclass(frozen=True)
class SiteRecord:
    """One learner's access to the site's record of how much a data set has been used.

    Without `record`, only this process's tasks count towards the policy's limits.
    """

    record: Record | None = None
    source: str = ""
    """The id of the learner's state directory, see `Record.attach`."""

    _in_memory: Counter[str] = field(default_factory=Counter)

    def count(self, kind: Counted, most: int | None) -> None:
        """Count a task that begins, and block until the count is on disk. `most` is the policy's limit, if any.

        Raises PolicyError if the limit has been reached, and FatalError if the record cannot be used.
        """
        if self.record is None:
            self._in_memory[kind] += 1
            allowed = most is None or self._in_memory[kind] <= most
        else:
            with fatal_if_unusable():
                allowed = self.record.count(kind, most, self.source)
        if not allowed:
            raise self.refusal(LIMITS[kind], f"all {most} {NOUNS[kind]} have been used")

    def refusal(self, name: str, problem: str) -> PolicyError:
        """Return the error for a limit that has been reached. The controller reads it, so it does not name the data
        set."""
        if self.record is not None and self.record.dataset is None:
            problem += (
                ", by all federations under policies without spec.dataset. To keep unrelated data apart, give each "
                "data set its own spec.dataset and state directory"
            )
        return PolicyError(name, problem)
