"""The results of analyses as people read them: headings, tables, notes and figures, with all numbers as text.

Each type of analysis builds these from its result. The terminal and the web page render them, and know no type.
"""

from typing import Annotated, Literal

from pydantic import Field, computed_field

from metisfl.api.documents import CalibrationBin, NetBenefit, _Document


class _Text(_Document):
    replaces_figure: bool = Field(default=False, description="It is only shown where figures cannot be drawn")


class Note(_Text):
    """A remark below a table, in lower case and without a full stop."""

    kind: Literal["Note"] = "Note"
    text: str


class TextRow(_Document):
    cells: list[str]
    indented: bool = Field(default=False, description="The row belongs to the heading above it")


class TextTable(_Text):
    """A table whose first column has labels, and whose other columns have numbers."""

    kind: Literal["Table"] = "Table"
    titles: list[str]
    rows: list[TextRow]


class _Figure(_Document):
    part: str = Field(default="", description="Follows the analysis's name in the name of the figure's file")
    caption: str = ""
    table: TextTable | None = Field(default=None, description="The figure's numbers, which a reader can unfold")


class ForestRow(_Document):
    """An estimate with its interval. A row without a value is a heading, or says why there is no estimate."""

    label: str
    indented: bool = False
    counts: str = ""
    text: str = ""
    p: str = ""
    value: float | None = None
    lower: float | None = None
    upper: float | None = None
    mark: Literal["Square", "Reference", "Diamond", "Range"] = "Square"


class ForestPlot(_Figure):
    kind: Literal["Forest"] = "Forest"
    effect: str = Field(description="What the axis shows, such as Odds ratio")
    is_ratio: bool
    neutral: float | None = Field(default=None, description="Where its line is, if not at no effect")
    counts_title: str = ""
    rows: list[ForestRow]


class Step(_Document):
    time: float
    survival: float
    lower: float | None = None
    upper: float | None = None


class DrawnCurve(_Document):
    name: str
    legend: str
    steps: list[Step]
    at_risk: list[str] = Field(description="At time 0, and at each of the plot's times")


class SurvivalPlot(_Figure):
    kind: Literal["Survival"] = "Survival"
    time_title: str
    times: list[float]
    at_risk_title: str
    has_bands: bool
    curves: list[DrawnCurve]
    tests: list[str]


class CalibrationPlot(_Figure):
    kind: Literal["Calibration"] = "Calibration"
    bins: list[CalibrationBin]


class DecisionCurve(_Figure):
    kind: Literal["Decision"] = "Decision"
    points: list[NetBenefit]

    @computed_field  # type: ignore[prop-decorator]
    @property
    def limits(self) -> tuple[float, float]:
        """The ends of the axis of net benefits."""
        share = self._share_of_events
        return min(-share / 10, *(each.model for each in self.points)), share

    @computed_field  # type: ignore[prop-decorator]
    @property
    def treat_all(self) -> list[tuple[float, float]]:
        """The net benefit of treating all by the threshold, up to where it leaves the plot."""
        share = self._share_of_events
        last = min(self.points[-1].threshold, 1 - (1 - share) / (1 - self.limits[0]))
        return [(at, share - (1 - share) * at / (1 - at)) for at in (last * step / 20 for step in range(21))]

    @property
    def _share_of_events(self) -> float:
        first = self.points[0]
        return first.treat_all * (1 - first.threshold) + first.threshold


class Bar(_Document):
    label: str
    value: float
    text: str


class BarChart(_Figure):
    kind: Literal["Bars"] = "Bars"
    bars: list[Bar]


class Listing(_Figure):
    """Text whose lines and spaces are kept."""

    kind: Literal["Listing"] = "Listing"
    text: str


Block = Note | TextTable | ForestPlot | SurvivalPlot | CalibrationPlot | DecisionCurve | BarChart | Listing


class Caution(_Document):
    reason: str
    message: str


class ResultView(_Document):
    """All that is shown of one analysis."""

    heading: str
    blocks: list[Annotated[Block, Field(discriminator="kind")]]
    excluded: list[str] = []
    warnings: list[Caution] = []
    has_estimates: bool = True
