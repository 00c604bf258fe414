"""The range of dates that a site's report covers."""

from dataclasses import dataclass
from datetime import UTC, date, datetime


@dataclass(frozen=True)
class Period:
    """Days in UTC, including the first and the last one. None stands for no limit."""

    first: date | None = None
    last: date | None = None

    @property
    def is_limited(self) -> bool:
        return self.first is not None or self.last is not None

    def includes(self, time: datetime | None) -> bool:
        """Return whether the time is in the period. A time that was not recorded (None) counts as in the period."""
        is_early = time is not None and self.first is not None and time.astimezone(UTC).date() < self.first
        return not is_early and not self.ends_before(time)

    def ends_before(self, time: datetime | None) -> bool:
        """Return whether the time is known to be after the period."""
        return time is not None and self.last is not None and time.astimezone(UTC).date() > self.last

    def __str__(self) -> str:
        limits = []
        if self.first is not None:
            limits.append(f"from {self.first}")
        if self.last is not None:
            limits.append(f"until {self.last}")
        return " ".join(limits)


ALL_TIME = Period()
