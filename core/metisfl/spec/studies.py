"""How `spec.analyses` combines with the rest of a spec. A federation either runs analyses or trains a model."""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import Annotated

from pydantic import Field, TypeAdapter

from metisfl.spec.analyses import MAX_ANALYSES, AnalysisSpec, AnalysisType, Family, Sites
from metisfl.spec.conditions import equals, has, one_of
from metisfl.spec.constraint import Constraint, Setting, require
from metisfl.spec.groups import HAS_EVALUATORS
from metisfl.spec.privacy import CKKS, DIFFERENTIAL_PRIVACY
from metisfl.spec.table import TableSpec
from metisfl.spec.topology import SWARM
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT

ENTRYPOINT = "metisfl_learner.adapters.statistics:StatisticsLearner"
"""The entrypoint of learners in a federation with analyses."""

Analyses = Annotated[
    list[AnalysisSpec],
    Field(
        min_length=1,
        max_length=MAX_ANALYSES,
        # The order matters, and the API server would ignore it when it compares lists of type map.
        json_schema_extra={"x-kubernetes-list-type": "atomic"},
    ),
]


def analyses_json(analyses: Sequence[AnalysisSpec] | None) -> str:
    """The analyses as the JSON text in JoinResponse; empty if there are none."""
    entries = [entry.model_dump_json(by_alias=True, exclude_none=True) for entry in analyses or ()]
    return f"[{','.join(entries)}]" if entries else ""


def read_analyses(text: str) -> list[AnalysisSpec]:
    """The inverse of `analyses_json`. Raises ValueError."""
    return TypeAdapter[list[AnalysisSpec]](Analyses).validate_json(text) if text else []


def problems(analyses: Sequence[AnalysisSpec], table: TableSpec, *, masked: bool = False) -> Iterator[str]:
    """Yield the problems of analyses that CEL rules cannot check within the API server's cost limit. The operator
    reports them instead."""
    names = [entry.name for entry in analyses]
    for name in dict.fromkeys(names):
        if names.count(name) > 1:
            yield f"two analyses are named '{name}'"
    for entry in analyses:
        yield from entry.problems(table)
        yield from weights_problems(entry, analyses, masked=masked)
        yield from validation_problems(entry, analyses)
    yield from unequal_times(analyses, table)


def propensity_model(entry: AnalysisSpec, analyses: Sequence[AnalysisSpec]) -> AnalysisSpec | None:
    """Return the earlier analysis that `entry.weights.from` names, or None if there is no such analysis."""
    return None if entry.weights is None else _earlier(entry.weights.from_, entry, analyses)


def _earlier(name: str, entry: AnalysisSpec, analyses: Sequence[AnalysisSpec]) -> AnalysisSpec | None:
    """Return the analysis of this name if it comes before `entry`."""
    for earlier in analyses:
        if earlier.name == entry.name:
            break
        if earlier.name == name:
            return earlier
    return None


def validation_problems(entry: AnalysisSpec, analyses: Sequence[AnalysisSpec]) -> Iterator[str]:
    """Yield a problem if the analysis that `validation.from` names cannot provide this analysis's coefficients."""
    if entry.validation is None or entry.validation.from_ is None:
        return
    name = entry.validation.from_
    model = _earlier(name, entry, analyses)
    subject = f"analysis '{entry.name}': validation.from"
    if model is None or model.type is not AnalysisType.GLM or model.family is not Family.BINOMIAL or model.validation:
        yield f"{subject} must name an earlier Glm that fits a model of family Binomial, and '{name}' is not one"
    elif model.sites is Sites.INTERCEPTS:
        yield f"{subject} must name a model that predicts at any site, and '{name}' has site intercepts"
    elif (model.outcome, model.all_terms) != (entry.outcome, entry.all_terms):
        yield f"{subject} names '{name}', so it needs outcome {model.outcome} and terms {', '.join(model.all_terms)}"
    elif model.where == entry.where:
        yield f"{subject} names '{name}', which has the same rows; give each its own where, or set performance there"


def weights_problems(entry: AnalysisSpec, analyses: Sequence[AnalysisSpec], *, masked: bool) -> Iterator[str]:
    """Yield a problem if the analysis that `weights.from` names cannot provide this analysis's weights."""
    if entry.weights is None:
        return
    model = propensity_model(entry, analyses)
    subject = f"analysis '{entry.name}': weights.from"
    if model is None or model.type is not AnalysisType.GLM or model.family is not Family.BINOMIAL:
        yield f"{subject} must name an earlier Glm with family Binomial, and '{entry.weights.from_}' is not one"
    elif model.weights is not None:
        yield f"{subject} must name a model without weights, and '{model.name}' has them"
    elif model.validation is not None:
        yield f"{subject} must name a model that is fitted, and '{model.name}' has validation"
    elif model.where != entry.where:
        yield f"{subject} names '{model.name}', which has other rows; give both the same where"
    elif masked and entry.type is AnalysisType.KAPLAN_MEIER and model.sites is Sites.INTERCEPTS:
        yield (
            f"{subject} names '{model.name}', whose site intercepts the masks must hide, but the sums of a curve have "
            "the weights of single rows; use a Cox model, or weights from a model without site intercepts"
        )


def unequal_times(analyses: Sequence[AnalysisSpec], table: TableSpec) -> Iterator[str]:
    """Yield a problem if two survival analyses of the same time column report at different `times`.

    Each result keeps `minCount` events between its own times, but comparing two results could reveal fewer.
    """
    first_by_time_column: dict[str | None, AnalysisSpec] = {}
    for entry in analyses:
        if entry.type is AnalysisType.KAPLAN_MEIER and table.min_count > 1:
            other = first_by_time_column.setdefault(entry.time, entry)
            if set(map(Decimal, entry.times or ())) != set(map(Decimal, other.times or ())):
                yield (
                    f"analyses '{other.name}' and '{entry.name}' have different times of '{entry.time}', so their "
                    "difference could show a few events; give both the same times"
                )


_ANALYSES = Setting("analyses", has("analyses"))

CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        has("analyses").implies(has("table")), "analyses require spec.table, which declares the columns that they use"
    ),
    _ANALYSES.excludes(
        "learner.entrypoint or learner.command",
        "a federation either runs analyses or trains a model",
        # An external site chooses the class of its group's learners.
        has("learner.command") | ~(has("parent") | one_of("learner.entrypoint", (SCRIPT, ENTRYPOINT))),
    ),
    _ANALYSES.excludes(
        "table.statistics Only",
        "use an analysis of type Table, or another federation",
        equals("table.statistics", "Only"),
    ),
    _ANALYSES.excludes("privacy.differentialPrivacy", "their sums are exact, and have no noise", DIFFERENTIAL_PRIVACY),
    _ANALYSES.excludes(
        "Ckks or topology Swarm",
        "the controller must read the totals; use privacy.secureAggregation of type Masks",
        CKKS | SWARM,
    ),
    _ANALYSES.excludes(
        "initialModel, tracking or groups of role Evaluator",
        "these settings need model versions, which analyses do not produce",
        ~equals("initialModel.from", "FirstLearner") | has("tracking") | HAS_EVALUATORS,
    ),
)
