"""A constraint across fields of a Federation: in Python, and as CEL for the API server.

`require` derives both forms from one condition. Constraints on the items of lists state each form, and tests check both
with the same cases.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from metisfl.spec.conditions import FieldCondition, FieldPath, Json


@dataclass(frozen=True)
class Constraint:
    """A rule that the object at `path` must satisfy, with the message for a violation.

    `holds` checks the object as plain JSON with defaults, and `cel` is the same condition for Kubernetes. An empty
    `cel` means that the API server enforces the constraint in another way. If a part of the path ends with [], it is a
    list, and the rule applies to each item, so that an error names the item.
    """

    path: tuple[str, ...]
    message: str
    holds: Callable[[Json], bool]
    cel: str | Callable[[FieldPath], str]


def require(condition: FieldCondition, message: str, path: tuple[str, ...] = ("spec",)) -> Constraint:
    """The constraint that the object at `path`, if it is set, meets the condition."""
    return Constraint(path, message, condition.holds, condition.cel)


@dataclass(frozen=True)
class Setting:
    """A choice in `spec` that restricts other fields. Messages begin with `name`."""

    name: str
    chosen: FieldCondition

    def requires(self, what: str, reason: str, condition: FieldCondition) -> Constraint:
        """Return the constraint that `condition` holds if this setting is chosen. `what` describes the condition."""
        return require(self.chosen.implies(condition), f"{self.name} requires {what}: {reason}")

    def excludes(self, what: str, reason: str, condition: FieldCondition) -> Constraint:
        """Return the constraint that `condition` is false if this setting is chosen. `what` describes the condition."""
        return require(~(self.chosen & condition), f"{self.name} cannot be combined with {what}: {reason}")


@dataclass(frozen=True)
class Fixed:
    """A field that must not change after the object was created: `field` of the object at `path`. If a part of the path
    ends with [], it is a list of named objects, and the field is fixed in each.

    API servers with CEL compare the old and the new object. For other API servers, the operator does.
    """

    path: tuple[str, ...]
    field: str
    presence: bool = False
    """Whether only the field's presence is fixed, so that it can be added and changed, but not removed."""
    members: tuple[str, ...] = ()
    """If the field is an object, the members that are fixed together with its presence. Empty if all of it is fixed."""
    unless: str = ""
    """The CEL condition under which the API server allows a change."""

    def fixed_part(self, value: Any) -> Any:
        """The part of the field's value that must not change."""
        if self.members and value:
            return {member: value.get(member) for member in self.members}
        return value

    def same(self, old: Json, new: Json) -> bool:
        """Return whether the fixed part of the field is the same in `old` and `new`, the objects that contain it."""
        if self.presence:
            return self.field in new or self.field not in old
        return bool(self.fixed_part(old.get(self.field)) == self.fixed_part(new.get(self.field)))

    @property
    def message(self) -> str:
        if self.presence:
            return f"{self.field} cannot be removed later; to change that, create another federation"
        what = f"{self.field} ({', '.join(self.members)})" if self.members else self.field
        return f"{what} is fixed when the federation is created; to change it, create another federation"

    @property
    def cel(self) -> str:
        """The CEL rule with which the API server refuses a change of the field."""
        new = f"self.{self.field}"
        old = f"oldSelf.{self.field}"
        if self.presence:
            return f"has({new}) || !has({old})"
        members = [_unchanged(f"{new}.{member}", f"{old}.{member}") for member in self.members]
        unchanged = _unchanged(new, old, " && ".join(members))
        return f"{unchanged} || {self.unless}" if self.unless else unchanged


def _unchanged(new: str, old: str, equal: str = "") -> str:
    """Return the CEL expression that holds if an optional field has not changed.

    `equal` is the expression that compares its old and new values, if they are not compared as a whole.
    """
    comparison = equal or f"{new} == {old}"
    return f"has({new}) == has({old}) && (!has({new}) || {comparison})"


class BrokenConstraintsError(ValueError):
    """A Federation breaks constraints. `problems` has one line for each of them, which begins with its path."""

    def __init__(self, problems: Iterable[str]) -> None:
        self.problems = tuple(problems)
        super().__init__("; ".join(self.problems))
