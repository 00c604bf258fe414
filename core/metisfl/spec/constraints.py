"""All constraints across fields, collected from the modules for the parts of `spec`."""

from collections.abc import Iterator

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
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import BrokenConstraintsError, Constraint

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


def check(federation: Json, constraints: tuple[Constraint, ...] = CONSTRAINTS) -> None:
    """Raise BrokenConstraintsError if a constraint is broken. `federation`: plain JSON with defaults."""
    problems = []
    for rule in constraints:
        for where, target in _objects_at(federation, rule.path):
            if not rule.holds(target):
                problems.append(f"{where}: {rule.message}" if where else rule.message)
    if problems:
        raise BrokenConstraintsError(problems)


def _objects_at(document: Json, path: tuple[str, ...], where: str = "") -> Iterator[tuple[str, Json]]:
    """Yield the objects at a constraint's path that are set, each after its place, such as `spec.learnerGroups[1]`."""
    if not path:
        yield where, document
        return

    key, rest = path[0].removesuffix("[]"), path[1:]
    where = f"{where}.{key}" if where else key
    if path[0].endswith("[]"):
        for index, item in enumerate(document.get(key, ())):
            yield from _objects_at(item, rest, f"{where}[{index}]")
    elif document.get(key) is not None:
        yield from _objects_at(document[key], rest, where)
