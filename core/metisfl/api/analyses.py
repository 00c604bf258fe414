"""The document of `/v1/analyses` and of `results.json`: the result of each entry of `spec.analyses`.

A value is None if it cannot be estimated, or if it would reveal a count below `minCount`. Intervals are 95 % intervals,
and p-values are two-sided.
"""

from enum import StrEnum
from typing import Annotated, Any, Literal

from pydantic import Field, RootModel
from pydantic.json_schema import SkipJsonSchema

from metisfl.api.documents import _Document
from metisfl.api.flow import Exclusion
from metisfl.api.kinds import (
    Coarse,
    Count,
    Difference,
    Estimate,
    Percent,
    Probability,
    PValue,
    QuantityKind,
    Setting,
    TeamCount,
    TeamValue,
    Time,
    WeightedCount,
)


class ProblemReason(StrEnum):
    """Why a result is incomplete, or must be read with care."""

    ROWS_LEFT_OUT = "RowsLeftOut"
    """Some rows lack a value that is needed, and were left out."""
    SITES_LEFT_OUT = "SitesLeftOut"
    """Some sites have no row that the analysis can use, for example because they never measure one of its columns. The
    message names the columns that a site lacks. It also names the site, except with masks or after a restart of the
    controller. It is not reported if the `where` of the analyses divide the sites among them, or if another analysis
    has all rows, and a `where` on categorical columns only leaves out whole sites."""
    TOO_FEW_ROWS = "TooFewRows"
    """There is no model, because there are fewer than minCount rows, or fewer than three rows for each term. Trees need
    twice minCount rows, and also have this problem if they find no split."""
    TOO_FEW_EVENTS = "TooFewEvents"
    """If there are fewer than ten events for each term, this is only a caution, and the result is complete. If there
    are fewer than minCount events, the model, or the curve and its test, are withheld. For Binomial, the same limit
    applies to non-events. The limit applies to all rows together, and to each curve. If a model has only one predictor
    column, the limit also applies to each value of that column. This last rule holds for every Glm whose outcome is 0
    or 1, whatever its family."""
    SMALL_GROUP = "SmallGroup"
    """A value of a categorical column occurs in fewer than minCount rows. A table hides cells, and KaplanMeier
    withholds the curve and the tests. A regression hides the value's coefficient, or the whole model if the column is
    part of an interaction. With `subgroups`, it only withholds some subgroups and the totals, if the sites' policies
    have regressionDetails."""
    FEW_ROWS_DOMINATE = "FewRowsDominate"
    """Fewer than minCount rows account for nearly all of the variance of a numeric column, or of a linear combination
    of a model's columns. The mean or the model would reveal their values, and is withheld."""
    FEW_SITES = "FewSites"
    """The study uses masks, and a group, a value or a combination of a model's columns occurs at fewer than
    minContributors sites. The problem also says why the estimates of sites with showOwnSums are not shown."""
    DISCLOSURE_NOT_CHECKED = "DisclosureNotChecked"
    """A Custom analysis uses masks, and a column has only one value at some site. A stored result also has this problem
    if a site or the controller had an early release, so that only the rules of that release were applied."""
    COLLINEAR = "Collinear"
    """A term is constant, or is a linear combination of earlier terms, and so has no estimate. For Cox, this is also
    checked within the sites. If only some values of a categorical column are collinear, the terms that cannot be
    distinguished from them have no estimate either. A collinear value is therefore never merged into the reference
    category."""
    SEPARATION = "Separation"
    """A term predicts some outcomes perfectly, and has no estimate."""
    NO_CONVERGENCE = "NoConvergence"
    """The fit has found no maximum after 50 iterations, so there is no model."""
    OVERDISPERSION = "Overdispersion"
    """Pearson's χ² of a Poisson model is above 1.5 for each degree of freedom, and some rows have several events.
    The result is still complete."""
    COARSE_TIMES = "CoarseTimes"
    """Rounding to multiples of timeStep makes many times equal."""
    COARSE_BINS = "CoarseBins"
    """The values of a column differ so much in magnitude that many of them fall into the same histogram bin when trees
    or quartiles are computed. This happens if sites use two different units. It also happens with very skewed values
    such as viral loads, whose lower quartile is then rounded coarsely, or to 0."""
    COUNTS_WITHHELD = "CountsWithheld"
    """The numbers of rows and events are rounded or hidden for some values of categorical columns, or the model's total
    number of events is hidden. A model's AUC and calibration are withheld if it predicts only a few different risks,
    and one of them has a small count."""
    SITES_CONFOUND = "SitesConfound"
    """Differences between the sites may bias an estimate. There are three cases. (1) Adding site intercepts would move
    an estimate of a pooled Glm, or of a Cox model with a shared baseline, by more than half a standard error. No terms
    are named if it is only known that the sites' outcomes differ. Otherwise, a Glm without `sites` is withheld. (2)
    The groups that a term compares are at different sites. (3) The treatment differs between the sites more than the
    propensity model explains."""
    SITES_WITHOUT_ESTIMATE = "SitesWithoutEstimate"
    """Some sites cannot estimate a term from their own rows, and are left out of that term's heterogeneity
    statistics."""
    SMALL_SAMPLE = "SmallSample"
    """Clustered standard errors are based on fewer than 30 effective persons, or on fewer than 15 in a group. For
    heterogeneity with robust or clustered errors, these limits apply to each site. The problem also occurs if the site
    intercepts of a logistic model are based on fewer than 20 rows each. It occurs for the heterogeneity of a linear
    model if the sites have fewer than 100 rows on average, and one is an aggregator."""
    NOT_PROPORTIONAL = "NotProportional"
    """The hazards do not seem to be proportional. Either the joint test of all k terms has p below 0.01, or the test of
    a single term has p below 0.01 / k."""
    HAZARDS_NOT_TESTED = "HazardsNotTested"
    """Proportional hazards were not tested for a term, because the test would reveal the times of a few events, or
    because the model has more than 80 terms."""
    NO_WEIGHTS = "NoWeights"
    """A weighted analysis has no result, for one of three causes. The propensity model lacks an estimate; a treatment
    group has too few effective rows or sites; or only a few rows of a group have weights above weights.max, or only a
    few have weights below it."""
    WEIGHTS_CAPPED = "WeightsCapped"
    """Some weights were lowered to weights.max."""
    WEIGHTS_OF_OTHER_ROWS = "WeightsOfOtherRows"
    """The propensity model was fitted on some rows that the weighted analysis leaves out because they lack a value."""
    IMBALANCE = "Imbalance"
    """After weighting, a column of the propensity model has a standardised difference above 0.1, or its difference is
    withheld."""
    NO_HELD_OUT_ROWS = "NoHeldOutRows"
    """Trees have no metrics, because fewer than minCount rows, or rows of one class, are held out."""
    ANALYSES_INCOMPLETE = "AnalysesIncomplete"
    """Some learners were missing when the analyses began, so the result lacks their rows."""
    TABLE_NOT_COMPARED = "TableNotCompared"
    """A site has restarted during the analyses, and cannot check that its table is the same as before. If the table has
    changed, the results are wrong."""
    ROWS_REPEATED = "RowsRepeated"
    """Several learners read the same path, so its rows may count several times."""
    UNITS_DIFFER = "UnitsDiffer"
    """A term seems to have another unit at one site, and the study or the site has accepted that."""
    SMALL_DIFFERENCE = "SmallDifference"
    """Subtracting the counts of two results reveals a count that each of them hides."""


class Problem(_Document):
    """A fault of a model or of its data."""

    reason: ProblemReason
    message: str
    terms: list[str] = Field(default=[], description="The terms, columns or groups that it concerns")


_Sites = Annotated[
    Setting | None, Field(description="The sites whose rows were used; a group behind an aggregator counts as one")
]


class ColumnLabel(_Document):
    """How a column and its values are labelled, as declared in spec.table."""

    label: str | None = None
    unit: str | None = None
    value_labels: dict[str, str] = {}


class Balance(_Document):
    """The standardised difference of the treatment groups, without its sign. It is null if a cell is hidden."""

    column: str
    value: str | None = None
    before: Difference | None = None
    after: Difference | None = None


class PropensityWeights(_Document):
    """The propensity weights of a result. An effective number of rows is (Σw)² / Σw². With errors Clustered, each
    person counts as one row, with the sum of the weights."""

    model: str = Field(description="The analysis that gives the propensities")
    estimand: str
    treatment: str = Field(description="The column of that model's outcome")
    treated_value: str = Field(default="1", description="Its value that counts as treated: a category's second one")
    mean_weight: Estimate
    effective_rows: WeightedCount
    effective_untreated: WeightedCount
    effective_treated: WeightedCount
    balance: list[Balance] = []


class _Result(_Document):
    rows: Count | None = Field(default=None, description="The rows that were used, without weights")
    sites: _Sites = None
    excluded: list[Exclusion] = Field(default=[], description="By spec.where, and then by the analysis's own where")
    rows_left_out: Count | None = Field(default=0, description="For missing values; null if fewer than minCount")
    min_count: Setting = 1
    for_publication: bool = Field(default=False, description="The estimates are rounded for publication")
    team_counts: bool | None = Field(
        default=None,
        description="True in a publication, whose counts are those of the team's results. Up to release 0.6.0, "
        "publications lack this field, and all their counts are rounded to multiples of 5",
    )
    labels: dict[str, ColumnLabel] = Field(default={}, description="Of the columns that have labels or a unit")
    weighting: PropensityWeights | None = None
    problems: list[Problem] = []

    @property
    def has_only_rounded_counts(self) -> bool:
        """Whether this is from a publication of release 0.6.0 or earlier."""
        return self.for_publication and not self.team_counts


class _ResultOfEvents(_Result):
    event_value: str | None = Field(default=None, description="Of a binary outcome: the value that is the event")
    event_reference: str | None = Field(default=None, description="Its other value: no event, or censored")


class Term(_Document):
    """A coefficient. Without an estimate, a problem names the term, unless no row has its value."""

    name: str = Field(
        description="Intercept, a numeric column, column=value, spline(column)1, or such names with colons"
    )
    column: str | None = None
    value: str | None = None
    reference: str | None = Field(default=None, description="The category's first value that enough rows have")
    estimate: Estimate | None = None
    standard_error: Estimate | None = None
    lower: Estimate | None = None
    upper: Estimate | None = None
    p: PValue | None = None
    ratio: Estimate | None = Field(default=None, description="exp(estimate); null for family Gaussian")
    ratio_lower: Estimate | None = None
    ratio_upper: Estimate | None = None
    rows: Count | None = Field(default=None, description="With this value of a category; null if withheld")
    events: Count | None = Field(default=None, description="In these rows, for Poisson as a sum; null if withheld")
    reference_rows: Count | None = Field(default=None, description="As rows, for the reference")
    reference_events: Count | None = None
    entry: str | None = Field(
        default=None, description="Of an interaction or a spline, which has no column: as in terms"
    )
    is_spline: bool | None = Field(
        default=None, description="The coefficient has no meaning without the spline's others"
    )
    counts_rounded: bool | None = Field(default=None, description="Rows and events are rounded to multiples of 5")


class Heterogeneity(_Document):
    """How the sites' own estimates of a term differ. The estimate is that of DerSimonian and Laird's random effects."""

    term: str
    sites: Setting = Field(description="Those that have an estimate")
    q: Estimate = Field(description="Cochran's Q")
    p: PValue = Field(description="Of Q")
    i_squared: Percent = Field(description="In percent")
    tau_squared: Estimate
    estimate: Estimate
    standard_error: Estimate
    lower: Estimate
    upper: Estimate
    ratio: Estimate | None = None
    ratio_lower: Estimate | None = None
    ratio_upper: Estimate | None = None
    fixed_estimate: Estimate = Field(
        description="The mean of the sites' estimates, weighted by their inverse variances"
    )
    fixed_standard_error: Estimate
    residual_freedom: Count | None = Field(
        default=None,
        description="Set if the sites of a linear model share one residual variance, with these degrees of freedom. "
        "Then p is that of the F test of q / (sites - 1)",
    )


class Interval(_Document):
    """An estimate with its interval."""

    estimate: Estimate | None = None
    standard_error: Estimate | None = None
    lower: Estimate | None = None
    upper: Estimate | None = None


class Effect(Interval):
    """The effect of a term in some of the rows. The fields are those of a term."""

    term: str
    p: PValue | None = None
    ratio: Estimate | None = None
    ratio_lower: Estimate | None = None
    ratio_upper: Estimate | None = None


class SiteEffect(Effect):
    """The estimate from the rows of one site, whose policy has showOwnSums."""

    site: str
    weight: Percent = Field(description="In the random-effects estimate, in percent")


class SubgroupEffect(Effect):
    by: str
    subgroup: str = Field(description="A value of `by`")
    reference: str | None = Field(default=None, description="Of a category: the value with which the term compares")
    rows: Count | None = Field(
        default=None, description="In the subgroup; of a category, only those with the term's value. Null if withheld"
    )
    events: Count | None = Field(default=None, description="In these rows, for Poisson as a sum; null if withheld")
    reference_rows: Count | None = Field(default=None, description="As rows, for the reference")
    reference_events: Count | None = None
    counts_rounded: bool | None = Field(default=None, description="Rows and events are rounded to multiples of 5")
    withheld: bool | None = Field(default=None, description="The subgroup is too small to have an estimate or counts")


class InteractionTest(_Document):
    """Wald's test of whether all subgroups with an estimate have the same effects."""

    chi_square: Estimate
    degrees_of_freedom: Setting
    p: PValue
    residual_freedom: Count | None = Field(
        default=None,
        description="Set for a linear model, in which p is that of the F test of chiSquare / degreesOfFreedom",
    )


class RiskBin(_Document):
    """The rows whose predicted risks are in one or several neighbouring deciles."""

    rows: Count
    events: Count
    risk: Estimate = Field(description="The mean of the predicted risks")


class Performance(_Document):
    """How well a logistic model predicts its outcome."""

    on_training_rows: bool = Field(description="The model was fitted to these rows, so the figures are optimistic")
    auc: Interval = Field(description="With DeLong's standard error")
    expected_events: Estimate = Field(description="The sum of the predicted risks")
    calibration: list[RiskBin]
    calibration_intercept: Interval | None = Field(
        default=None, description="Of a validation, with the slope fixed at 1"
    )
    calibration_slope: Interval | None = None
    brier_score: Estimate | None = Field(default=None, description="The mean of (outcome - predicted risk)²")
    binning: Literal["Deciles", "Histogram"] | None = Field(
        default=None,
        description="Histogram: the deciles and their mean risks are approximate. Null in results of release 0.7.0, "
        "whose bins are 0.1 wide",
    )


TimeScale = Literal["PooledCurve", "SiteCurves", "Pieces"]


class HazardsTest(_Document):
    """A test of whether hazard ratios stay the same over time."""

    term: str | None = Field(default=None, description="An entry of terms; null for all of them")
    chi_square: Estimate
    degrees_of_freedom: Setting
    p: PValue
    time_scale: TimeScale | None = Field(
        default=None,
        description="How time is transformed: by the Kaplan-Meier curve of all sites, as in R's cox.zph, by each "
        "site's own curve, or by the rank of the baseline's piece. Null in results of release 0.4.0",
    )
    rounded: bool = Field(default=False, description="In results of release 0.5.0: chiSquare and p have few digits")


class RegressionResult(_ResultOfEvents):
    """The result of a Glm or Cox analysis. `terms` is empty if no model was fitted."""

    type: Literal["Glm", "Cox"]
    method: str = Field(description="For a caption, such as 'Cox regression, stratified by site'")
    family: str | None = None
    outcome: str = Field(description="The column of the outcome, or of the event")
    errors: str = "Model"
    ratio_name: str | None = Field(default=None, description="Odds ratio, Risk ratio, Rate ratio or Hazard ratio")
    events: Count | None = Field(default=None, description="Rows with an event; for Poisson, with one or more")
    event_sum: WeightedCount | None = Field(default=None, description="Poisson: the sum of the outcome")
    exposure_sum: Estimate | None = Field(default=None, description="Poisson: the sum of the exposure")
    persons: Count | None = Field(default=None, description="With errors Clustered")
    terms: list[Term] = []
    heterogeneity: list[Heterogeneity] = []
    proportional_hazards: list[HazardsTest] = Field(default=[], description="Cox; see HazardsNotTested")
    site_effects: list[SiteEffect] = []
    subgroups: list[SubgroupEffect] = []
    interaction: InteractionTest | None = Field(
        default=None, description="Of subgroups; null unless two of them have an estimate"
    )
    performance: Performance | None = None
    small_cells: list[str] | None = Field(
        default=None, description="The shown estimates that rest on a count below minCount; null if not checked"
    )
    lacks: str | None = Field(
        default=None, description="What the sites have not sent, and which field of their policies would allow it"
    )
    log_likelihood: TeamValue | None = None
    deviance: TeamValue | None = None
    iterations: Setting = 0
    predictor: SkipJsonSchema[list[TeamValue]] = Field(default=[], exclude=True, repr=False)
    """All coefficients of a logistic model that does not show all of them. They stay at the controller, for weights."""

    @property
    def has_estimates(self) -> bool:
        effects: list[Term | SubgroupEffect] = [*self.terms, *self.subgroups]
        return self.performance is not None or any(effect.estimate is not None for effect in effects)


class Group(_Document):
    """A column of a baseline table."""

    name: str = Field(description="A value of `by`; All without `by`")
    rows: Count | None = None
    weight: WeightedCount | None = Field(default=None, description="With weights: their sum")
    effective_rows: WeightedCount | None = None


class Cell(_Document):
    """One group's part of a characteristic."""

    count: Count | None = Field(default=None, description="Rows with this value; for a numeric column, with any value")
    percent: Percent | None = Field(default=None, description="Categories: of the group's rows")
    mean: Estimate | None = None
    deviation: Estimate | None = Field(default=None, description="Standard deviation, with n - 1 as divisor")
    rounded: bool = Field(default=False, description="The count is a range, and a mean and deviation are rounded")
    median: Coarse | None = None
    lower_quartile: Coarse | None = None
    upper_quartile: Coarse | None = None
    quartile_step: Coarse | None = Field(default=None, description="Median and quartiles are rounded by less than this")
    percent_least: Coarse | None = Field(default=None, description="With percentMost, the range of a withheld percent")
    percent_most: Coarse | None = None
    mean_least: Coarse | None = Field(default=None, description="With meanMost, the range of a mean that is not exact")
    mean_most: Coarse | None = None
    deviation_least: Coarse | None = None
    deviation_most: Coarse | None = None
    count_least: Count | None = Field(default=None, description="With countMost, the range of a withheld count")
    count_most: Count | None = None


class Characteristic(_Document):
    """A line of a baseline table: a numeric column, a value of a category, or the missing values of either."""

    column: str
    kind: Literal["Number", "Value", "Missing"]
    value: str | None = None
    cells: list[Cell] = Field(description="In the order of the groups")
    has_median: bool = Field(default=False, description="The analysis lists the column under medians")
    total: Cell | None = Field(default=None, description="Of all groups, if there are several")
    standardised_difference: Difference | None = Field(
        default=None, description="The largest between two groups, without its sign; null if a cell is rounded"
    )
    difference_least: Coarse | None = Field(default=None, description="With differenceMost, its range in that case")
    difference_most: Coarse | None = None
    weighted_cells: list[Cell] = Field(default=[], description="With weights: percentages, means and deviations")
    weighted_difference: Difference | None = Field(default=None, description="The standardised difference of these")


class TableResult(_Result):
    """Baseline characteristics by group."""

    type: Literal["Table"] = "Table"
    by: str | None = None
    groups: list[Group] = []
    characteristics: list[Characteristic] = []
    rounded_rows: Count | None = Field(default=None, description="Replaces rows if a group is too small to be shown")

    @property
    def has_estimates(self) -> bool:
        return any(group.rows for group in self.groups)


class CurvePoint(_Document):
    """The Kaplan-Meier estimate at a time. At least `minCount` events lie between two exact points, or none before
    the last."""

    time: Time
    survival: Probability
    standard_error: Estimate | None = Field(default=None, description="By Greenwood's formula; robust with weights")
    lower: Probability | None = Field(default=None, description="On the log-log scale")
    upper: Probability | None = None
    at_risk: TeamCount | None = Field(default=None, description="Rows that are still observed after this time")
    events: TeamCount | None = Field(default=None, description="Since the previous point")


class SurvivalAt(_Document):
    """A group at one of the result's `times`. The fields are those of a point."""

    time: Time
    survival: Probability | None = Field(default=None, description="Null if few rows are at risk, or few have an event")
    standard_error: Estimate | None = None
    lower: Probability | None = None
    upper: Probability | None = None
    at_risk: Count | None = None
    at_risk_least: TeamCount | None = Field(
        default=None, description="With atRiskMost, the bounds of a withheld atRisk"
    )
    at_risk_most: TeamCount | None = None
    survival_least: TeamValue | None = Field(
        default=None, description="With survivalMost, the bounds of the exact survival; not a confidence interval"
    )
    survival_most: TeamValue | None = None
    rounded: bool = Field(
        default=False, description="The survival and its interval come from rounded counts, as in roundedAtTimes"
    )
    at_risk_before: Count | None = Field(default=None, description="Includes the rows that end at this time, as in R")
    at_risk_rounded: bool = Field(default=False, description="atRiskBefore is rounded to a multiple of 5")


MedianStatus = Literal["Reached", "NotReached", "Withheld"]


class Curve(_Document):
    """The survival of one group. It begins with 1 at time 0, which is not among the points."""

    name: str = Field(description="A value of `by`; All without `by`")
    rows: Count | None = None
    events: Count | None = None
    points: list[CurvePoint] = []
    median: Coarse | None = Field(default=None, description="Rounded up to a time at which a point could be")
    median_status: MedianStatus | None = Field(default=None, description="Null without rows, and from release 0.3.0")
    median_lower: Coarse | None = Field(default=None, description="By Brookmeyer and Crowley; rounded down")
    median_upper: Coarse | None = Field(default=None, description="Rounded up")
    median_upper_status: MedianStatus | None = None
    at_times: list[SurvivalAt] = []
    rounded_events: Count | None = Field(default=None, description="Also known if the exact number is withheld")
    rounded_points: list[CurvePoint] = Field(default=[], description="The curve from counts that are rounded to 5")
    rounded_at_times: Annotated[list[SurvivalAt], QuantityKind.TEAM_ONLY] = []
    rounding_error: Coarse | None = Field(
        default=None, description="At its points and chosen times, that curve is at most this far from the exact one"
    )


class LogRankTest(_Document):
    """A test of whether all groups have the same survival."""

    chi_square: Estimate
    degrees_of_freedom: Setting
    p: PValue


class SurvivalResult(_ResultOfEvents):
    """The result of a KaplanMeier analysis."""

    type: Literal["KaplanMeier"] = "KaplanMeier"
    time: str
    event: str
    by: str | None = None
    time_step: Time
    times: list[Time] = Field(default=[], description="Those of each curve's atTimes")
    median_step: Time | None = Field(
        default=None, description="Medians and their limits are rounded by at most this; 0 if they are exact"
    )
    curves: list[Curve] = []
    log_rank: LogRankTest | None = None
    stratified_log_rank: LogRankTest | None = Field(default=None, description="With the sites as strata")
    rounded_rows: Count | None = Field(default=None, description="Replaces rows if a group is too small to be shown")
    pooled_survival: SkipJsonSchema[list[TeamValue]] = Field(default=[], exclude=True, repr=False)
    """A rounded curve of all groups, unless a group is withheld. It stays at the controller, for later Cox models."""

    @property
    def has_estimates(self) -> bool:
        return any(curve.points or curve.rounded_points for curve in self.curves)


class TreesResult(_ResultOfEvents):
    """The result of a BoostedTrees analysis. `rows` are the training rows."""

    type: Literal["BoostedTrees"] = "BoostedTrees"
    outcome: str
    family: str | None = None
    trees: Setting = 0
    features: list[str] = Field(default=[], description="The model's inputs in order; column=value is 0 or 1")
    importance: dict[str, TeamValue] = Field(default={}, description="Each feature's share of the gain of all splits")
    held_out_rows: Count | None = None
    metrics: dict[str, Estimate] = Field(
        default={}, description="On the held-out rows: auc and log_loss, or rmse, mae and r2"
    )
    model: dict[str, Any] | None = Field(default=None, description="In XGBoost's JSON format")

    @property
    def has_estimates(self) -> bool:
        return self.trees > 0


class CustomResult(_Document):
    """What the `step` of a user's analysis returned."""

    type: Literal["Custom"] = "Custom"
    values: dict[str, Any] = {}
    sites: _Sites = None
    excluded: list[Exclusion] = []
    problems: list[Problem] = []


BuiltInResult = RegressionResult | TableResult | SurvivalResult | TreesResult
AnalysisResult = BuiltInResult | CustomResult


class AnalysesDocument(RootModel[dict[str, Annotated[AnalysisResult, Field(discriminator="type")]]]):
    """The results by the names of the analyses, in the order of the spec."""

    def without_models(self) -> AnalysesDocument:
        """The results without the trees themselves, which can take megabytes, and which the web page does not show."""
        results = dict(self.root)
        for name, result in self.root.items():
            if isinstance(result, TreesResult):
                results[name] = result.model_copy(update={"model": None})
        return AnalysesDocument(results)

    def without_estimates(self) -> list[str]:
        """The names of the analyses whose result only says why it has no model, curve or table."""
        return [
            name
            for name, result in self.root.items()
            if not isinstance(result, CustomResult) and not result.has_estimates
        ]

    def to_json(self, indent: int | None = None) -> str:
        return self.model_dump_json(by_alias=True, indent=indent)
