"""The limits that hold at an external site if its steward has not set others (docs/privacy/site-policy.md).

`metisfl_learner.privacy.floors` enforces them. This module does not import pydantic, so that learners start faster.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from metisfl.sites.policy import PolicySpec, TablePolicy

MIN_COUNT = 11
"""The lowest `table.minCount`. It is also that field's default."""

MIN_EXAMPLES = 11
"""The fewest examples behind anything that leaves without masks or the learner's own noise."""

MAX_COLUMNS = 500
MAX_VALUES = 200
"""The most columns of a table, and values of a category. A declaration can only have more with `names` and `other`."""


@dataclass(frozen=True)
class SiteLimits:
    """What a site allows: its policy, and a floor for each limit that the policy omits."""

    policy: PolicySpec | None = None
    has_floors: bool = False
    """Whether the learner is an external site's link to the federation. A study's own learners have no floors, and
    neither have those behind a site's aggregator."""

    allows_plain_updates: bool = False
    """Whether the steward has consented outside of the policy: with an option, or by approving an offer."""

    allows_metric_details: bool = False
    """Whether the steward has consented to `metric_details` with an option."""

    @property
    def metric_details(self) -> bool:
        """Whether the counts behind pooled metrics may leave without masks."""
        if self.policy is not None and self.policy.metric_details is not None:
            return self.policy.metric_details
        return self.allows_metric_details or not self.has_floors

    @property
    def plain_updates(self) -> bool:
        """Whether updates and the sums of analyses may leave without masks, encryption or the learner's own noise."""
        if self.policy is not None and self.policy.plain_updates is not None:
            return self.policy.plain_updates
        return self.allows_plain_updates or not self.has_floors

    @property
    def min_count(self) -> int:
        return self._or_floor(self._table.min_count if self._table else None, MIN_COUNT) or 0

    @property
    def min_examples(self) -> int:
        return self._or_floor(self.policy.min_examples if self.policy else None, MIN_EXAMPLES) or 0

    @property
    def max_columns(self) -> int | None:
        return self._or_floor(self._table.max_columns if self._table else None, MAX_COLUMNS)

    @property
    def max_values(self) -> int | None:
        return self._or_floor(self._table.max_values if self._table else None, MAX_VALUES)

    @property
    def _table(self) -> TablePolicy | None:
        return None if self.policy is None else self.policy.table

    def _or_floor(self, stated: int | None, floor: int) -> int | None:
        return floor if stated is None and self.has_floors else stated
