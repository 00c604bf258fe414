"""Checks of a valid Federation that only some situations need: an edit, a cluster, and a site's aggregator."""

from collections.abc import Iterator

from metisfl.spec import aggregators, privacy
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import BrokenConstraintsError
from metisfl.spec.constraints import CLUSTER_CONSTRAINTS, check
from metisfl.spec.federation import Federation, FederationSpec
from metisfl.spec.field_table import FIXED
from metisfl.spec.fields import as_document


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


def why_no_aggregators(spec: FederationSpec) -> str | None:
    """Why learners of this federation cannot be aggregators, and what to do; None if they can."""
    document = as_document(spec)
    for requirement in aggregators.REQUIREMENTS:
        if not requirement.condition.holds(document):
            return f"aggregators require {requirement.what}: {requirement.why}"
    return None
