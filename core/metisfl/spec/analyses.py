"""`spec.analyses`: regressions, survival curves, baseline tables and trees, computed from sums over the sites."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from enum import StrEnum
from fractions import Fraction
from itertools import pairwise
from typing import Annotated

from pydantic import Field

from metisfl.spec import model_terms
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.derived import Expression, recipe_of
from metisfl.spec.expressions import ExpressionError
from metisfl.spec.fields import (
    Entrypoint,
    ObjectName,
    Parameters,
    PositiveDecimalString,
    PositiveFraction,
    SignedDecimalString,
    SpecModel,
    as_document,
)
from metisfl.spec.table import MAX_COLUMNS, ColumnSpec, TableSpec, Text

MAX_ANALYSES = 50
MAX_TERMS = 200
"""The most terms of a regression, after categories are expanded. With this limit and the next two, an answer fits into
one message."""

MAX_WORDS = 1_000_000
MAX_TIME_CELLS = 200_000
"""The most steps of time in the survival curves of all groups together."""

_MAX_WEIGHTED_TIME_CELLS = 12_000

MAX_MEDIANS = 200
"""The most medians in a table, so that their histograms fit into one message."""

_FEWEST_BINS = 64
_MOST_BINS = 256
_COUNTS_PER_BIN = 5


class AnalysisType(StrEnum):
    TABLE = "Table"
    GLM = "Glm"
    KAPLAN_MEIER = "KaplanMeier"
    COX = "Cox"
    BOOSTED_TREES = "BoostedTrees"
    CUSTOM = "Custom"


class Family(StrEnum):
    BINOMIAL = "Binomial"
    POISSON = "Poisson"
    GAUSSIAN = "Gaussian"


class Errors(StrEnum):
    MODEL = "Model"
    ROBUST = "Robust"
    CLUSTERED = "Clustered"


class Sites(StrEnum):
    POOLED = "Pooled"
    INTERCEPTS = "Intercepts"


class Estimand(StrEnum):
    ATE = "ATE"
    ATT = "ATT"
    OVERLAP = "Overlap"


class WeightsSpec(SpecModel):
    """Propensity weights. The result also has the balance of the model's columns before and after weighting."""

    from_: Annotated[ObjectName, Field(alias="from")]
    """The name of an earlier Glm with family Binomial, whose outcome is the treatment. That Glm and this analysis must
    have the same criteria in where."""

    estimand: Estimand = Estimand.ATE
    """With the propensity p, the treated and the untreated rows have these weights. ATE, the effect in all rows: 1 / p
    and 1 / (1 - p). ATT, the effect in the treated rows: 1 and p / (1 - p). Overlap: 1 - p and p."""

    max: Annotated[int, Field(ge=1, le=1000)] | None = None
    """Larger weights are lowered to this, and the result says so. Default: 100."""

    @property
    def largest(self) -> int:
        return self.max or 100

    def advice(self, *remedies: str) -> str:
        """Join the remedies for extreme weights, and add the estimand Overlap unless these weights already have it."""
        if self.estimand is not Estimand.OVERLAP:
            remedies = (*remedies, "use the estimand Overlap")
        return ", or ".join(remedies)


class BaselineSpec(SpecModel):
    """A baseline hazard that all sites share, and that is constant between two cuts."""

    cuts: Annotated[list[PositiveDecimalString], Field(min_length=1, max_length=20)]
    """The times, in ascending order, that divide the follow-up into intervals. Each interval includes its end, and the
    last interval is open-ended. Each interval needs minCount events."""

    @property
    def shortest(self) -> Decimal:
        """The length of the shortest interval. It is not positive if the cuts are not in ascending order."""
        limits = [Decimal(cut) for cut in ("0", *self.cuts)]
        return min(end - start for start, end in pairwise(limits))


class SubgroupsSpec(SpecModel):
    """The effect of one term within each value of a column, and a joint test of whether these effects differ. The
    model gets that column and its interaction with the term."""

    of: Text
    """The column whose effect is wanted, such as the treatment. It must be in terms, and in no interaction."""

    by: Text
    """The column of type Category whose values are the subgroups."""


class ValidationSpec(SpecModel):
    """The coefficients of a logistic model that is tested on the rows of this analysis, instead of being fitted. Set
    one of the two fields."""

    from_: Annotated[ObjectName | None, Field(alias="from")] = None
    """The name of an earlier Glm with the same outcome and terms, and another where."""

    coefficients: Annotated[dict[Text, SignedDecimalString], Field(max_length=MAX_TERMS + 1)] | None = None
    """The coefficient of each term by its name in results, including Intercept. `metisfl results -o` writes them for a
    model with performance."""


ColumnNames = Annotated[list[Text], Field(min_length=1, max_length=MAX_COLUMNS)]


class AnalysisSpec(SpecModel):
    """An analysis of the columns of spec.table. It needs no learner code."""

    name: ObjectName
    """Name of its result."""

    type: AnalysisType
    """Table: baseline characteristics. Glm: logistic, Poisson or linear regression. KaplanMeier: survival curves and
    log-rank tests. Cox: Cox regression, stratified by site. BoostedTrees: gradient-boosted trees. Custom: your own
    subclass of metisfl.extensions.Analysis."""

    where: Expression | None = None
    """Further criteria for the rows of this analysis, as in spec.where."""

    by: Text | None = None
    """Table, KaplanMeier: the column of type Category whose values are the groups."""

    columns: ColumnNames | None = None
    """Table, Custom: the columns that the analysis reads. Default: all."""

    medians: ColumnNames | None = None
    """Table: the numeric columns that also get a median and quartiles. Sites send histograms of them."""

    family: Family | None = None
    """Glm: Binomial for logistic regression, Poisson for counts, Gaussian for linear regression. BoostedTrees:
    Binomial or Gaussian; by default Binomial if the outcome has only 0 and 1, or is a category."""

    outcome: Text | None = None
    """Glm, BoostedTrees: the column to explain. For Binomial, a numeric column of 0 and 1, or a category of two
    values, of which the second is the event. Poisson also accepts these, and then estimates risk ratios."""

    terms: ColumnNames | None = None
    """Glm, Cox, BoostedTrees: the explanatory columns. A category's first value is the reference. Default for
    BoostedTrees: all columns except the outcome. Glm and Cox also take `spline(age, 35, 50, 65)`, a restricted cubic
    spline with 3 to 7 knots, and interactions of up to three columns or splines, `arm:age`. In splines and
    interactions, enclose a name in backticks if it has a colon or a comma."""

    exposure: Text | None = None
    """Glm with family Poisson: the column with the time under observation. Its logarithm is the offset."""

    errors: Errors | None = None
    """Glm, Cox: Model, the default, for standard errors from the information matrix; Robust for the sandwich estimator
    (HC0), which is the default with weights; Clustered for that estimator with several rows for each table.person."""

    sites: Sites | None = None
    """Glm: Pooled has one intercept. Intercepts adjusts for the site: each site gets its own intercept, which it does
    not send. By default, the model is pooled, and is withheld if site intercepts would move an estimate."""

    heterogeneity: bool | None = None
    """Glm, Cox: each site also fits the model alone. The result has I², τ² and a random-effects estimate of each term.
    It shows a site's estimates only if that site's policy has showOwnSums."""

    subgroups: SubgroupsSpec | None = None
    """Glm, Cox: estimate the effect of a term within each value of a column."""

    performance: bool | None = None
    """Glm with family Binomial: also report the AUC and the calibration in the rows to which the model is fitted."""

    validation: ValidationSpec | None = None
    """Glm with family Binomial: report the AUC and the calibration of a model that was fitted to other rows."""

    weights: WeightsSpec | None = None
    """For types Table, Glm, KaplanMeier and Cox: weight the rows using propensity scores. A row's score is its
    estimated probability of receiving the treatment."""

    baseline: BaselineSpec | None = None
    """For type Cox: fit one baseline hazard for all sites, so that the model also compares rows across sites. By
    default, each site has its own baseline hazard."""

    time: Text | None = None
    """KaplanMeier, Cox: the column with the time until the event or until censoring. For KaplanMeier, this column must
    declare max."""

    event: Text | None = None
    """KaplanMeier, Cox: a numeric column with 1 for an event and 0 for censoring, or a category of two values, of
    which the second is the event."""

    time_step: PositiveDecimalString | None = None
    """KaplanMeier: times are rounded up to multiples of this before sites count them. Default: 1."""

    times: Annotated[list[PositiveDecimalString], Field(min_length=1, max_length=20)] | None = None
    """KaplanMeier: the times at which the result has each group's survival and number at risk. They are multiples of
    timeStep. Default: a few round times."""

    trees: Annotated[int, Field(ge=1, le=500)] | None = None
    """BoostedTrees: the number of trees. Default: 50."""

    max_depth: Annotated[int, Field(ge=1, le=6)] | None = None
    """BoostedTrees: the levels of splits in a tree. Each level takes one query. Default: 4."""

    learning_rate: PositiveFraction | None = None
    """BoostedTrees: the factor by which each tree's values are multiplied. Default: 0.3."""

    entrypoint: Entrypoint | None = None
    """Custom: Python class, as module:Class. The controller and every learner need its code."""

    parameters: Parameters | None = None
    """Custom: strings that the class reads from self.parameters."""

    @property
    def step_of_time(self) -> Decimal:
        return Decimal(self.time_step or 1)

    @property
    def depth(self) -> int:
        return self.max_depth or 4

    @property
    def is_regression(self) -> bool:
        return self.type in (AnalysisType.GLM, AnalysisType.COX)

    @property
    def compares_sites(self) -> bool:
        return self.sites is Sites.INTERCEPTS or bool(self.heterogeneity)

    @property
    def all_terms(self) -> list[str]:
        """The `terms`, followed by those that `subgroups` adds."""
        terms = list(self.terms or ())
        if self.subgroups is not None:
            if self.subgroups.by not in terms:
                terms.append(self.subgroups.by)
            terms.append(model_terms.interaction(self.subgroups.of, self.subgroups.by))
        return terms

    @property
    def reports_performance(self) -> bool:
        return bool(self.performance or self.validation)

    def factors(self, table: TableSpec) -> list[model_terms.Factors]:
        """The factors of each of a regression's `terms`; empty for other analyses."""
        if not self.is_regression:
            return []
        names = {column.name for column in table.columns}
        return [model_terms.factors_of(term, names) for term in self.all_terms]

    def variables(self, table: TableSpec) -> list[str]:
        """Return the names of the columns that the analysis's `terms` or `columns` use.

        The default is all columns except `outcome` and `by`. A KaplanMeier analysis has none.
        """
        if self.is_regression:
            names = [factor.column for factors in self.factors(table) for factor in factors]
            return list(dict.fromkeys(names))
        if self.type is AnalysisType.KAPLAN_MEIER:
            return []
        remaining_columns = [column.name for column in table.columns if column.name not in (self.outcome, self.by)]
        return self.terms or self.columns or remaining_columns

    def reads(self, table: TableSpec) -> list[str]:
        """The names of all columns that the analysis reads."""
        single_columns = (self.outcome, self.exposure, self.time, self.event, self.by)
        return [name for name in single_columns if name is not None] + self.variables(table)

    def problems(self, table: TableSpec) -> list[str]:
        """Return the reasons why the analysis cannot run on this table.

        They are checked here, because CEL rules for them would exceed the API server's cost limit.
        """
        spec = {"analyses": [as_document(self)]}
        messages = [rule.message for rule in CONSTRAINTS if not rule.holds(spec)]
        if not messages:
            messages = list(_misfits(self, table))
        try:
            recipe_of(table).criteria_of(self.where)
        except ExpressionError as error:
            messages.append(f"where: {error}")
        return [f"analysis '{self.name}': {problem}" for problem in messages]


def time_cells(column: ColumnSpec, step: Decimal) -> int:
    """Return how many multiples of `step` there are from 0 up to the first one that reaches the column's max."""
    return max(math.ceil(Decimal(column.max or 0) / step), 0) + 1


def tree_bins(features: int, depth: int) -> int:
    """The most bins of a feature with which the histograms of a tree's last level fit into one message."""
    nodes_in_last_level = 1 << (depth - 1)
    words_per_bin = _COUNTS_PER_BIN * features * nodes_in_last_level
    return min(MAX_WORDS // words_per_bin, _MOST_BINS)


def _misfits(entry: AnalysisSpec, table: TableSpec) -> Iterator[str]:
    """Yield the problems of an analysis whose fields are valid, but which may not fit the table."""
    columns = {column.name: column for column in table.columns}
    names = entry.reads(table)
    unknown = [name for name in names if name not in columns]
    if unknown:
        if unknown[0] in recipe_of(table).columns:
            instead = ", ".join(recipe_of(table).columns[unknown[0]].named_parts) or "a derived column"
            yield f"'{unknown[0]}' is a date or auxiliary, so only expressions can read it; use {instead}"
        else:
            yield f"'{unknown[0]}' is not the name of one of table.columns"
        return

    repeated = [name for name in names if names.count(name) > 1]
    if repeated:
        yield f"it uses the column '{repeated[0]}' twice"
    variables = [columns[name] for name in entry.variables(table)]
    yield from _type_misfits(entry, columns)
    yield from _median_misfits(entry, variables)
    yield from _time_misfits(entry, columns)
    yield from _model_misfits(entry, table, columns)
    yield from TYPES[entry.type].size_misfits(entry, columns, variables)


def _type_misfits(entry: AnalysisSpec, columns: Mapping[str, ColumnSpec]) -> Iterator[str]:
    """Yield a problem for each field of an analysis that names a column of the wrong type."""
    if entry.by is not None and columns[entry.by].is_number:
        yield f"by must be a column of type Category; declare the values of '{entry.by}'"

    numeric_fields = {"time": entry.time, "exposure": entry.exposure}
    binary_fields = {"event": entry.event}
    if entry.family is Family.GAUSSIAN:
        numeric_fields["outcome"] = entry.outcome
    else:
        binary_fields["outcome"] = entry.outcome

    for field, name in numeric_fields.items():
        if name is not None and not columns[name].is_number:
            yield f"{field} must be a column of type Number, and '{name}' is a category"
    for field, name in binary_fields.items():
        values = None if name is None else columns[name].values
        if values and len(values) != 2:
            yield f"{field} must be a numeric column or a category of two values, and '{name}' has {len(values)}"


def _median_misfits(entry: AnalysisSpec, variables: list[ColumnSpec]) -> Iterator[str]:
    numeric_names = [column.name for column in variables if column.is_number]
    invalid_names = [name for name in entry.medians or () if name not in numeric_names]
    if invalid_names:
        yield f"medians must name numeric columns of the analysis, and '{invalid_names[0]}' is not one"


def _time_misfits(entry: AnalysisSpec, columns: Mapping[str, ColumnSpec]) -> Iterator[str]:
    """Yield a problem for each of `times` that is beyond the max of the time column, or no multiple of the step."""
    max_time = None if entry.time is None else columns[entry.time].max
    if max_time is None:
        return
    for time in entry.times or ():
        if Decimal(time) > Decimal(max_time) or Fraction(time) % Fraction(entry.step_of_time):
            yield f"times must be multiples of timeStep up to the max of '{entry.time}', and {time} is not"


def _model_misfits(entry: AnalysisSpec, table: TableSpec, columns: Mapping[str, ColumnSpec]) -> Iterator[str]:
    """Yield the problems of an analysis's terms, errors, weights and baseline."""
    if entry.is_regression:
        yield from list(_subgroup_misfits(entry, columns)) or model_terms.faults(entry.all_terms, columns)
    if entry.reports_performance:
        yield from _performance_misfits(entry)
    if entry.errors is Errors.CLUSTERED and table.person is None:
        yield "errors Clustered requires table.person, the column that identifies a person"
    if entry.weights is not None and entry.errors is Errors.MODEL:
        yield "errors Model would be too small with weights; remove errors, or set it to Robust"
    if entry.weights is not None and entry.medians:
        yield "medians are not weighted; ask for them in a Table without weights"
    if entry.baseline is not None and entry.baseline.shortest <= 0:
        yield "baseline.cuts must be in ascending order"


def _subgroup_misfits(entry: AnalysisSpec, columns: Mapping[str, ColumnSpec]) -> Iterator[str]:
    if entry.subgroups is None:
        return
    of, by = entry.subgroups.of, entry.subgroups.by
    terms = [model_terms.factors_of(term, columns) for term in entry.terms or ()]
    with_the_column = [factors for factors in terms if any(factor.column == of for factor in factors)]
    # In another interaction or in a spline, the column would have no single effect within a subgroup.
    if with_the_column != [(model_terms.Factor(of),)]:
        yield f"subgroups.of must be a column that is in terms once, and by itself, and '{of}' is not"
    if by == of or by not in columns or columns[by].is_number:
        yield f"subgroups.by must be another column of type Category, and '{by}' is not one"


def _performance_misfits(entry: AnalysisSpec) -> Iterator[str]:
    """Yield the problems of an analysis that has `performance` or `validation`."""
    option = "validation" if entry.validation else "performance"
    if entry.family is not Family.BINOMIAL:
        yield f"{option} requires family Binomial"
    if entry.sites is Sites.INTERCEPTS:
        yield f"{option} needs a model that predicts at any site; remove sites"
    if entry.weights is not None or entry.errors is Errors.CLUSTERED:
        yield (
            f"{option} treats all rows as equal and independent, so it excludes weights and errors Clustered; set it "
            "in a separate analysis without them"
        )
    if entry.validation is None:
        return
    if (entry.validation.from_ is None) == (entry.validation.coefficients is None):
        yield "validation needs either from or coefficients"
    for name in ("errors", "heterogeneity", "subgroups", "performance"):
        if getattr(entry, name):
            yield f"validation fits no model; remove {name}"


def _regression_size_misfits(
    entry: AnalysisSpec, columns: Mapping[str, ColumnSpec], variables: list[ColumnSpec]
) -> Iterator[str]:
    parsed = [model_terms.factors_of(term, columns) for term in entry.all_terms]
    terms = sum(model_terms.width_of(factors, columns) for factors in parsed)
    if not 0 < terms <= MAX_TERMS:
        yield f"it has {terms} terms with the values of its categories, and 1 to {MAX_TERMS} are allowed"


def _curves_size_misfits(
    entry: AnalysisSpec, columns: Mapping[str, ColumnSpec], variables: list[ColumnSpec]
) -> Iterator[str]:
    assert entry.time is not None, "the type requires it"
    limit = _MAX_WEIGHTED_TIME_CELLS if entry.weights else MAX_TIME_CELLS
    if columns[entry.time].max is None:
        yield f"the column '{entry.time}' needs a max, up to which sites count events"
    elif (cells := _group_count(entry, columns) * time_cells(columns[entry.time], entry.step_of_time)) > limit:
        yield f"its groups have {cells} steps of time, and {limit} are allowed; raise timeStep"


def _trees_size_misfits(
    entry: AnalysisSpec, columns: Mapping[str, ColumnSpec], variables: list[ColumnSpec]
) -> Iterator[str]:
    nodes_in_last_level = 1 << (entry.depth - 1)
    words_per_feature = _COUNTS_PER_BIN * _FEWEST_BINS * nodes_in_last_level
    limit = min(MAX_WORDS // words_per_feature, MAX_COLUMNS)
    features = sum(len(column.values) if column.values else 1 for column in variables)
    if not 0 < features <= limit:
        yield (
            f"it has {features} features with the values of its categories, and 1 to {limit} are "
            f"allowed with maxDepth {entry.depth}"
        )


def _table_size_misfits(
    entry: AnalysisSpec, columns: Mapping[str, ColumnSpec], variables: list[ColumnSpec]
) -> Iterator[str]:
    group_count = _group_count(entry, columns)
    number_count = sum(column.is_number for column in variables)
    value_count = sum(len(column.values or ()) for column in variables)
    # Estimate the length of a site's answer. Numeric columns need far more words than categories.
    words = group_count * (44 * number_count + value_count + len(variables) + 1)
    weighted_words = group_count * (320 * number_count + 42 * (value_count + len(variables)))
    medians = (group_count + 1) * len(entry.medians or ())
    if words > MAX_WORDS:
        yield "it has too many cells; name fewer columns, or divide it into several analyses"
    elif entry.weights and weighted_words > MAX_WORDS:
        yield "it has too many cells for weights; name fewer columns, or divide it into several analyses"
    elif medians > MAX_MEDIANS:
        yield f"its groups and their total have more than {MAX_MEDIANS} medians; divide it into several analyses"


def _group_count(entry: AnalysisSpec, columns: Mapping[str, ColumnSpec]) -> int:
    values = None if entry.by is None else columns[entry.by].values
    return len(values) if values else 1


@dataclass(frozen=True)
class TypeFacts:
    """What the spec, the controller and a site's steward must know about a type of analysis.

    `metisfl_analyses.types` names its code.
    """

    required: tuple[str, ...]
    optional: tuple[str, ...]
    """With `required`, the fields that an analysis of this type may have besides name, type and where."""

    sums: str
    """What a site sends, in the words that its steward reads."""

    size_misfits: Callable[[AnalysisSpec, Mapping[str, ColumnSpec], list[ColumnSpec]], Iterable[str]] = lambda *_: ()
    """Yields the ways in which an analysis is too large for its answers to fit into one message. It gets the declared
    columns by name, and the analysis's `variables`."""


TYPES: Mapping[AnalysisType, TypeFacts] = {
    AnalysisType.TABLE: TypeFacts(
        required=(),
        optional=("by", "columns", "medians", "weights"),
        sums="counts in each group, also of single rows; sums, sums of squares and some histograms",
        size_misfits=_table_size_misfits,
    ),
    AnalysisType.GLM: TypeFacts(
        required=("family", "outcome", "terms"),
        optional=("exposure", "errors", "sites", "heterogeneity", "weights", "subgroups", "performance", "validation"),
        sums="counts and moments, and in each step the likelihood, its gradient and the information matrix",
        size_misfits=_regression_size_misfits,
    ),
    AnalysisType.KAPLAN_MEIER: TypeFacts(
        required=("time", "event"),
        optional=("by", "timeStep", "times", "weights"),
        sums="events and censored rows in each step of time, also single ones",
        size_misfits=_curves_size_misfits,
    ),
    AnalysisType.COX: TypeFacts(
        required=("time", "event", "terms"),
        optional=("errors", "heterogeneity", "weights", "baseline", "subgroups"),
        sums="counts and moments, and in each step the likelihood and its derivatives, in the end also weighted by a "
        "survival curve; no times",
        size_misfits=_regression_size_misfits,
    ),
    AnalysisType.BOOSTED_TREES: TypeFacts(
        required=("outcome",),
        optional=("family", "terms", "trees", "maxDepth", "learningRate"),
        sums="for each level of each tree, histograms of rows and gradients, also of single rows",
        size_misfits=_trees_size_misfits,
    ),
    AnalysisType.CUSTOM: TypeFacts(
        required=("entrypoint",),
        optional=("columns", "parameters"),
        sums="whatever its code computes from the rows",
    ),
}


def _fields_fit(kind: AnalysisType) -> Constraint:
    """Return the constraint that analyses of this type have their required fields, and none of another type."""
    required = TYPES[kind].required
    optional = TYPES[kind].optional
    all_fields = {field for facts in TYPES.values() for field in (*facts.required, *facts.optional)}
    forbidden = sorted(all_fields - {*required, *optional})

    def holds(spec: Json) -> bool:
        entries = (entry for entry in spec.get("analyses", ()) if entry["type"] == kind)
        return all(entry.keys() >= set(required) and entry.keys().isdisjoint(forbidden) for entry in entries)

    required_text = f"needs {', '.join(required)}, and " if required else ""
    cel_tests = [f"has(a.{field})" for field in required] + [f"!has(a.{field})" for field in forbidden]
    return Constraint(
        path=("spec",),
        message=f"an analysis of type {kind} {required_text}may have only these optional fields: {', '.join(optional)}",
        holds=holds,
        cel=f"!has(self.analyses) || self.analyses.all(a, a.type != '{kind}' || ({' && '.join(cel_tests)}))",
    )


CONSTRAINTS: tuple[Constraint, ...] = (
    *map(_fields_fit, AnalysisType),
    Constraint(
        path=("spec",),
        message="an analysis with exposure requires family Poisson",
        holds=lambda spec: all(
            "exposure" not in entry or entry.get("family") == Family.POISSON for entry in spec.get("analyses", ())
        ),
        cel="!has(self.analyses) || self.analyses.all(a, !has(a.exposure) || (has(a.family) && a.family == 'Poisson'))",
    ),
    Constraint(
        path=("spec",),
        message="the family of an analysis of type BoostedTrees is Binomial or Gaussian",
        holds=lambda spec: all(
            entry["type"] != AnalysisType.BOOSTED_TREES or entry.get("family") != Family.POISSON
            for entry in spec.get("analyses", ())
        ),
        cel="!has(self.analyses) || "
        "self.analyses.all(a, a.type != 'BoostedTrees' || !has(a.family) || a.family != 'Poisson')",
    ),
)
