"""All constraints across fields, collected from the modules for the parts of `spec`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from metisfl.spec import (
    aggregation,
    aggregators,
    analyses,
    best,
    compatibility,
    controller,
    derived,
    differential_privacy,
    encryption,
    evaluation_by_all,
    expose,
    groups,
    initial_model,
    learner,
    overlap,
    pods,
    privacy,
    protocol,
    security,
    selection,
    studies,
    table,
    termination,
    topology,
    training,
    transport,
)
from metisfl.spec.conditions import Json, value_at
from metisfl.spec.constraint import BrokenConstraintsError, Constraint
from metisfl.spec.field_table import FIXED
from metisfl.spec.fields import as_document

if TYPE_CHECKING:
    from metisfl.spec.federation import Federation

# Kubernetes adds a suffix of 11 characters to a StatefulSet's name in a label, and labels have at most 63 characters.
MAX_WORKLOAD_NAME_LENGTH = 52


def _workload_names_fit(federation: Json) -> bool:
    longest = max((len(group["name"]) for group in federation["spec"]["learnerGroups"]), default=0)
    return len(federation["metadata"]["name"]) + 1 + longest <= MAX_WORKLOAD_NAME_LENGTH


CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=(),
        message="metadata.name and a learner group's name must have at most "
        f"{MAX_WORKLOAD_NAME_LENGTH - 1} characters together",
        holds=_workload_names_fit,
        cel=f"self.spec.learnerGroups.all(g, size(self.metadata.name) + size(g.name) < {MAX_WORKLOAD_NAME_LENGTH})",
    ),
    *initial_model.CONSTRAINTS,
    *table.CONSTRAINTS,
    *derived.CONSTRAINTS,
    *protocol.CONSTRAINTS,
    *overlap.CONSTRAINTS,
    *selection.CONSTRAINTS,
    *termination.CONSTRAINTS,
    *training.CONSTRAINTS,
    *evaluation_by_all.CONSTRAINTS,
    *best.CONSTRAINTS,
    *transport.CONSTRAINTS,
    *groups.CONSTRAINTS,
    *aggregators.CONSTRAINTS,
    *controller.CONSTRAINTS,
    *expose.CONSTRAINTS,
    *security.CONSTRAINTS,
    *pods.CONSTRAINTS,
    *aggregation.CONSTRAINTS,
    *compatibility.CONSTRAINTS,
    *privacy.CONSTRAINTS,
    *topology.CONSTRAINTS,
    *encryption.CONSTRAINTS,
    *differential_privacy.CONSTRAINTS,
    *learner.CONSTRAINTS,
    *analyses.CONSTRAINTS,
    *studies.CONSTRAINTS,
)

CLUSTER_CONSTRAINTS = differential_privacy.CLUSTER_CONSTRAINTS
"""The constraints that apply only to learners in pods."""


def immutable_changes(before: Federation, after: Federation) -> list[str]:
    """One line for each field that must not change, but differs; empty if the change is allowed."""
    old = {"spec": as_document(before.spec.without_type_none())}
    new = {"spec": as_document(after.spec.without_type_none())}
    # Release 0.10.0 has stored its default range in a Federation, but not in the controller's copy of it.
    privacy.drop_earlier_range(old["spec"])
    privacy.drop_earlier_range(new["spec"])
    changes = []
    for fixed in FIXED:
        if not all(fixed.same(*pair) for pair in _old_and_new_at(old, new, fixed.path)):
            changes.append(f"{'.'.join(fixed.path)}: {fixed.message}")
    return changes


def _old_and_new_at(old: Json, new: Json, path: tuple[str, ...]) -> Iterator[tuple[Json, Json]]:
    """Yield the old and the new value at a path. For a list, yield a pair for each named object that is in both."""
    if not path:
        yield old, new
        return

    key = path[0]
    rest = path[1:]
    if key.endswith("[]"):
        name = key.removesuffix("[]")
        new_by_name = {entry["name"]: entry for entry in new.get(name, ())}
        for entry in old.get(name, ()):
            if entry["name"] in new_by_name:
                yield from _old_and_new_at(entry, new_by_name[entry["name"]], rest)
    else:
        yield from _old_and_new_at(old.get(key) or {}, new.get(key) or {}, rest)


def cluster_problems(federation: Federation) -> list[str]:
    """One line for each of CLUSTER_CONSTRAINTS that is broken."""
    try:
        check(as_document(federation), CLUSTER_CONSTRAINTS)
    except BrokenConstraintsError as error:
        return list(error.problems)
    return []


def check(federation: Json, constraints: tuple[Constraint, ...] = CONSTRAINTS) -> None:
    """Raise BrokenConstraintsError if a constraint is broken. `federation`: plain JSON with defaults."""
    problems = []
    for rule in constraints:
        target = value_at(federation, rule.path)
        if target is not None and not rule.holds(target):
            where = ".".join(rule.path)
            problems.append(f"{where}: {rule.message}" if where else rule.message)
    if problems:
        raise BrokenConstraintsError(problems)
