"""The limits that hold at an external site if its steward has not set others (docs/privacy/site-policy.md).

`metisfl_learner.privacy.floors` enforces them. This module does not import pydantic, so that learners start faster.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from metisfl.proto.v1.controller_pb2 import DifferentialPrivacy
    from metisfl.sites.policy import PolicySpec, TablePolicy

MIN_COUNT = 11
"""The lowest `table.minCount`. It is also that field's default."""

MIN_EXAMPLES = 11
"""The fewest examples behind anything that leaves without masks or the learner's own noise."""

MAX_COLUMNS = 500
MAX_VALUES = 250
"""The most columns of a table, and values of a category. A declaration can only have more with `names` and `other`."""

STRONG_EPSILON = 10.0
STRONG_DELTA = 1e-3
"""The largest budget whose noise is trusted to protect an update, and the rows of a small sample.

The controller chooses the budget, so without a limit it could evade these rules by asking for almost no noise.
"""


def is_strong(budget: DifferentialPrivacy) -> bool:
    return budget.epsilon <= STRONG_EPSILON and budget.delta <= STRONG_DELTA


def named_data(parameters: Mapping[str, str], own_parameters: Container[str]) -> str | None:
    """Return the `data` in a federation's parameters, unless the site's own replaces it."""
    return None if "data" in own_parameters else parameters.get("data")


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

    def trusts_noise(self, budget: DifferentialPrivacy | None) -> bool:
        """Return whether the learner's noise protects what it sends. A policy's own budget says how much does."""
        has_own_budget = self.policy is not None and self.policy.differential_privacy is not None
        return budget is not None and (has_own_budget or is_strong(budget))

    @property
    def min_examples_floor(self) -> int:
        """The floor of minExamples, or 0 if it does not apply. Unlike a policy's own value, it only concerns what
        leaves without masks or noise."""
        is_omitted = self.policy is None or self.policy.min_examples is None
        return MIN_EXAMPLES if self.has_floors and is_omitted else 0

    @property
    def min_count(self) -> int:
        return self._or_floor(self._table.min_count if self._table else None, MIN_COUNT) or 0

    @property
    def min_examples(self) -> int:
        return self._or_floor(self.policy.min_examples if self.policy else None, MIN_EXAMPLES) or 0

    @property
    def pools_rare_values(self) -> bool:
        """Whether the values of fewer than `minCount` persons count as `other`, in the categories that have it."""
        is_limited = self.has_floors or self.policy is not None
        return is_limited and not (self._table and self._table.other_values)

    @property
    def _table(self) -> TablePolicy | None:
        return None if self.policy is None else self.policy.table

    def _or_floor(self, stated: int | None, floor: int) -> int | None:
        return floor if stated is None and self.has_floors else stated
