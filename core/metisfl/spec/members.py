"""Constraints on members that may only be set for some values of another member, such as `momentum` of a server
optimiser."""

from collections.abc import Mapping
from functools import reduce

from metisfl.spec.conditions import FieldCondition, equals, has, one_of
from metisfl.spec.constraint import Constraint, require


def only_for(
    path: tuple[str, ...],
    members: Mapping[str, str | tuple[str, ...]],
    message: str,
    *,
    selector: str = "type",
    required: bool = False,
) -> Constraint:
    """Return the constraint that fields of the object at `path` are only set for certain values of its `selector`.

    `members` maps each such field to the value or values of `selector` that allow it. With `required`, the field must
    also be set for these values.
    """

    def fits(member: str, values: str | tuple[str, ...]) -> FieldCondition:
        chosen = equals(selector, values) if isinstance(values, str) else one_of(selector, values)
        return has(member).exactly_if(chosen) if required else has(member).implies(chosen)

    conditions = [fits(member, values) for member, values in members.items()]
    return require(reduce(FieldCondition.__and__, conditions), message, path)
