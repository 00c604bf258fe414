"""The limits that hold at an external site if its steward has not set others (docs/privacy/site-policy.md).

`metisfl_learner.privacy.floors` enforces them. This module does not import pydantic, so that learners start faster.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from metisfl.proto.v1.controller_pb2 import DifferentialPrivacy
    from metisfl.sites.policy import PolicySpec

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
class Floors:
    """The floors that are in force. One that is not restricts nothing, as in `NO_FLOORS`."""

    min_examples: int
    """Masks or the learner's own noise lift this floor, unlike a `minExamples` that a policy states."""

    min_count: int
    """Private statistics with strong noise lift this floor."""

    hides_rare_words: bool
    """Whether hashed words need the default of `table.text.minTexts`. Strong noise lifts this floor."""

    max_columns: int | None
    max_values: int | None

    def omitted_by(self, policy: PolicySpec) -> Floors:
        """Return the floors that remain beside a policy, in which each stated limit replaces its floor."""
        table = policy.table_or_default
        return Floors(
            min_examples=self.min_examples if policy.min_examples is None else 0,
            min_count=self.min_count if table.min_count is None else 0,
            hides_rare_words=self.hides_rare_words and not table.min_texts,
            max_columns=self.max_columns if table.max_columns is None else None,
            max_values=self.max_values if table.max_values is None else None,
        )


FLOORS = Floors(MIN_EXAMPLES, MIN_COUNT, hides_rare_words=True, max_columns=MAX_COLUMNS, max_values=MAX_VALUES)
NO_FLOORS = Floors(min_examples=0, min_count=0, hides_rare_words=False, max_columns=None, max_values=None)
