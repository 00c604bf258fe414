"""The document of `/v1/statistics`: what the learners' training rows look like together (docs/tables/columns.md)."""

import json
from collections.abc import Set
from typing import Annotated, Self

from pydantic import Field
from pydantic.json_schema import SkipJsonSchema

from metisfl.api.documents import _Document
from metisfl.api.flow import Exclusion
from metisfl.api.kinds import Coarse, Count, Estimate, QuantityKind, Setting, TeamCount, TeamValue


class Bin(_Document):
    """A bar of a histogram. The outer ones are open, because a minimum or maximum is one person's value."""

    lower: Coarse | None = Field(default=None, description="Included")
    upper: Coarse | None = Field(default=None, description="Not included")
    count: Count
    includes_missing: bool = Field(default=False, description="The count includes the few missing values")


class CategoryCount(_Document):
    """The count of one value, or of several rare ones together."""

    values: list[str]
    count: Count
    includes_missing: bool = Field(default=False, description="The count includes missing values")


class ColumnStatistics(_Document):
    """Fields are left out if they would reveal a count below `minCount`."""

    name: str
    learners: Setting = Field(
        description="Those with at least minCount values in this column. Others are not counted. With secure "
        "aggregation, 0 if they are fewer than minContributors"
    )
    count: Count | None = Field(default=None, description="Values that are not missing")
    missing: Count | None = Field(default=None, description="Private statistics: 0 if the noise hides the count")
    mean: Estimate | None = None
    deviation: Estimate | None = Field(default=None, description="Standard deviation, with the count as divisor")
    mean_error: Estimate | None = Field(
        default=None, description="Private statistics: the deviation of the mean's noise"
    )
    too_few_rows: bool = Field(
        default=False, description="Private statistics: the noise hides the deviation, so this is an upper bound"
    )
    rounded: bool = Field(
        default=False, description="Mean and deviation are rounded, to hide a small count or for publication"
    )
    quantiles: dict[str, Estimate] = Field(
        default={}, description="By percent; exact if minCount rows have the value, otherwise from a fine histogram"
    )
    histogram: list[Bin] = []
    categories: list[CategoryCount] = []


class StatisticsDocument(_Document):
    """Statistics of the columns of `spec.table`, over the training rows of all contributing learners."""

    learners: Setting = Field(description="Including those behind aggregators")
    rows: Count
    min_count: Setting = Field(
        description="The smallest count that is shown. It is above table.minCount if persons have several rows"
    )
    columns: list[ColumnStatistics]
    excluded: list[Exclusion] = Field(default=[], description="By spec.where, before rows are held out")
    count_error: Estimate | None = Field(
        default=None,
        description="Set for private statistics: the deviation of the noise in each count of a column. Their "
        "deviations are estimated from mean absolute deviations, and they have no histograms",
    )
    unit: str = Field(
        default="Example", description="Person: all counts are of persons, whose rows share a weight of 1"
    )
    epsilon: Annotated[float, QuantityKind.SETTING] | None = Field(
        default=None, description="Private statistics: with delta, the study's budget, which they share with training"
    )
    delta: Annotated[float, QuantityKind.SETTING] | None = None
    rarities: SkipJsonSchema[str | None] = Field(default=None, exclude=True)
    """For hashed words: see `metisfl.tables.rarities`. Only `for_learners` writes it, so no result shows it."""
    measured: SkipJsonSchema[dict[str, tuple[TeamValue, TeamValue]]] = Field(default={}, exclude=True)
    """The true means and deviations, if `columns` has those of an earlier model: see `metisfl.tables.kept_scaling`.
    Only `for_learners` writes them."""
    indicators: SkipJsonSchema[list[TeamCount]] = Field(default=[], exclude=True)
    """The positions in `columns` of the numbers that get an indicator of missing values. The names of the widest table
    would not fit into a message. Only `for_learners` writes them."""

    @property
    def indicated(self) -> set[str]:
        """The names of the columns in `indicators`."""
        return {self.columns[position].name for position in self.indicators}

    def with_indicators(self, names: Set[str]) -> Self:
        """Return these statistics with indicators of missing values for exactly these columns."""
        positions = [position for position, column in enumerate(self.columns) if column.name in names]
        return self.model_copy(update={"indicators": positions})

    @property
    def guarantee(self) -> str:
        """What protects private statistics, in words. Those in an archive up to release 0.7.0 lack their budget."""
        if self.epsilon is None:
            return "differential privacy"
        return (
            f"differential privacy (ε {self.epsilon:g} and δ {self.delta:g} for the whole study, in one site's records)"
        )

    def to_json(self) -> str:
        return self.model_dump_json(by_alias=True, exclude_defaults=True)

    def for_learners(self) -> str:
        """Return the JSON from which learners prepare their rows."""
        hidden: dict[str, object] = {} if self.rarities is None else {"rarities": self.rarities}
        if self.measured:
            hidden["measured"] = self.measured
        if self.indicators:
            hidden["indicators"] = self.indicators
        return json.dumps(json.loads(self.to_json()) | hidden, separators=(",", ":")) if hidden else self.to_json()
