"""How `spec.analyses` combines with the rest of a spec. A federation either analyses or trains."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Annotated

from pydantic import Field, TypeAdapter

from metisfl.script_command import ENTRYPOINT as SCRIPT
from metisfl.spec.analyses import MAX_ANALYSES, AnalysisSpec
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.privacy import NOT_CKKS, is_ckks
from metisfl.spec.table import TableSpec
from metisfl.spec.topology import NOT_SWARM, is_swarm

ENTRYPOINT = "metisfl_learner.adapters.statistics:StatisticsLearner"
"""The class of learners in a federation with analyses. Release 0.2 has it too, so its learners get as far as Join, and
are told there what they lack."""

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
    """As in JoinResponse; empty if there are none."""
    entries = [entry.model_dump_json(by_alias=True, exclude_none=True) for entry in analyses or ()]
    return f"[{','.join(entries)}]" if entries else ""


def read_analyses(text: str) -> list[AnalysisSpec]:
    """The inverse of `analyses_json`. Raises ValueError."""
    return TypeAdapter[list[AnalysisSpec]](Analyses).validate_json(text) if text else []


def problems(analyses: Sequence[AnalysisSpec], table: TableSpec) -> Iterator[str]:
    """What CEL rules cannot check within the API server's cost limit. The operator reports it instead."""
    names = [entry.name for entry in analyses]
    yield from (f"two analyses are named '{name}'" for name in dict.fromkeys(names) if names.count(name) > 1)
    for entry in analyses:
        yield from entry.problems(table)


def _requires(message: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    """`holds` and `cel` judge `spec`."""
    return Constraint(
        path=("spec",),
        message=f"analyses {message}",
        holds=lambda spec: "analyses" not in spec or holds(spec),
        cel=f"!has(self.analyses) || ({cel})",
    )


def _has_no_code(spec: Json) -> bool:
    learner = spec["learner"]
    # An external site chooses the class of its group's learners.
    return "command" not in learner and ("parent" in spec or learner["entrypoint"] in (SCRIPT, ENTRYPOINT))


CONSTRAINTS: tuple[Constraint, ...] = (
    _requires("require table, which declares their columns", lambda spec: "table" in spec, "has(self.table)"),
    _requires(
        "cannot be combined with learner.entrypoint or learner.command: a federation either analyses or trains",
        _has_no_code,
        f"!has(self.learner.command) && (has(self.parent) || self.learner.entrypoint in {[SCRIPT, ENTRYPOINT]})",
    ),
    _requires(
        "cannot be combined with table.statistics Only: use an analysis of type Table, or another federation",
        lambda spec: spec.get("table", {}).get("statistics") != "Only",
        "!has(self.table) || self.table.statistics != 'Only'",
    ),
    _requires(
        "cannot be combined with privacy.differentialPrivacy: their sums are exact, and have no noise",
        lambda spec: "differentialPrivacy" not in spec.get("privacy", {}),
        "!has(self.privacy) || !has(self.privacy.differentialPrivacy)",
    ),
    _requires(
        "cannot be combined with Ckks or topology Swarm: the controller must read the totals; use "
        "privacy.secureAggregation of type Masks",
        lambda spec: not is_ckks(spec) and not is_swarm(spec),
        f"{NOT_CKKS} && {NOT_SWARM}",
    ),
    _requires(
        "cannot be combined with initialModel, tracking or groups of role Evaluator: there are no versions of a model",
        lambda spec: (
            spec.get("initialModel", {}).get("from", "FirstLearner") == "FirstLearner"
            and "tracking" not in spec
            and all(group.get("role") != "Evaluator" for group in spec["learnerGroups"])
        ),
        "self.initialModel.from == 'FirstLearner' && !has(self.tracking) && "
        "self.learnerGroups.all(g, !has(g.role) || g.role != 'Evaluator')",
    ),
)
