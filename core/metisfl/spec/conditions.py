"""Conditions on a spec that are written once, and yield both a Python predicate and CEL for the API server.

A condition names a field by its dotted path below the object that it judges. A field that is not set has the default of
its model. If it has none, or if an optional object above it is not set, every test of the field is false. So
`~equals("protocol.synchronous.lateUpdates", "NextRound")` holds without `synchronous`, unlike `equals(…, "Drop")`.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NoReturn, get_args

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

Json = Mapping[str, Any]


@dataclass(frozen=True)
class FieldPath:
    """A field, as CEL, the CRD's schema and the models know it."""

    name: str
    schema: Json
    annotation: Any
    default: Any = None
    """The model's default as JSON. The API server does not add all defaults (`metisfl.spec.structural`)."""
    may_be_absent: bool = False
    """Whether the field can be missing from its parent after the API server has added its defaults."""

    def child(self, key: str) -> FieldPath:
        """The field `key` of this object. Raises KeyError if there is none."""
        schema = self.schema["properties"][key]
        # An optional object is annotated as `Model | None`.
        members = get_args(self.annotation)
        model: type[BaseModel] = members[0] if members else self.annotation
        fields_by_key = {field.alias or name: field for name, field in model.model_fields.items()}
        field = fields_by_key[key]
        name = f"{self.name}.{key}"
        if field.is_required():
            return FieldPath(name, schema, field.annotation)
        default = to_jsonable_python(field.get_default(call_default_factory=True), by_alias=True, exclude_none=True)
        return FieldPath(name, schema, field.annotation, default=default, may_be_absent="default" not in schema)


@dataclass(frozen=True)
class FieldCondition:
    """A condition on an object, in Python and in CEL. Combine conditions with `&`, `|` and `~`."""

    holds: Callable[[Json], bool]
    """Tells whether an object meets the condition. It takes plain JSON, with the defaults of the models."""
    cel: Callable[[FieldPath], str]
    """Writes the condition as CEL for the object at a place."""

    def __and__(self, other: FieldCondition) -> FieldCondition:
        return FieldCondition(
            holds=lambda document: self.holds(document) and other.holds(document),
            cel=lambda place: _and(self.cel(place), other.cel(place)),
        )

    def __or__(self, other: FieldCondition) -> FieldCondition:
        return FieldCondition(
            holds=lambda document: self.holds(document) or other.holds(document),
            cel=lambda place: f"{self.cel(place)} || {other.cel(place)}",
        )

    def __invert__(self) -> FieldCondition:
        return FieldCondition(
            holds=lambda document: not self.holds(document),
            cel=lambda place: f"!{_operand(self.cel(place))}",
        )

    def __bool__(self) -> NoReturn:
        raise TypeError("combine conditions with &, | and ~ instead of and, or and not")

    def implies(self, other: FieldCondition) -> FieldCondition:
        return ~self | other

    def exactly_if(self, other: FieldCondition) -> FieldCondition:
        return FieldCondition(
            holds=lambda document: self.holds(document) == other.holds(document),
            cel=lambda place: f"{_operand(self.cel(place))} == {_operand(other.cel(place))}",
        )


def has(path: str) -> FieldCondition:
    """The condition that a field is set."""
    return _field_condition(path, lambda _: True, lambda _: "true")


def equals(path: str, value: str | int | bool) -> FieldCondition:
    """The condition that a field has this value."""
    return _field_condition(path, lambda found: found == value, lambda at: f"{at.name} == {_literal(at, value)}")


def one_of(path: str, values: Sequence[str]) -> FieldCondition:
    """The condition that a field has one of these values."""

    def comparison(field: FieldPath) -> str:
        literals = ", ".join(_literal(field, value) for value in values)
        return f"{field.name} in [{literals}]"

    return _field_condition(path, lambda found: found in values, comparison)


def above(path: str, bound: int) -> FieldCondition:
    """The condition that a field, which is an integer or a decimal string, is greater than `bound`."""
    return _field_condition(path, lambda found: float(found) > bound, lambda at: f"double({at.name}) > {float(bound)}")


def below(path: str, bound: int) -> FieldCondition:
    """The condition that a field, which is an integer or a decimal string, is less than `bound`."""
    return _field_condition(path, lambda found: float(found) < bound, lambda at: f"double({at.name}) < {float(bound)}")


def twins(holds: Callable[[Json], bool], cel: str) -> FieldCondition:
    """Build a condition from a Python predicate and the equivalent CEL expression.

    Use it for conditions that the functions above cannot express, such as one on the items of a list.
    """
    return FieldCondition(holds, lambda _: _operand(cel))


def value_at(document: Any, keys: Iterable[str]) -> Any:
    """The value below `document`; None if it is not set."""
    for key in keys:
        if document is None:
            return None
        document = document.get(key)
    return document


def _field_condition(
    path: str, accepts: Callable[[Any], bool], comparison: Callable[[FieldPath], str]
) -> FieldCondition:
    """Build a condition on one field. `accepts` and `comparison` are its two forms for a field that is set."""
    keys = tuple(path.split("."))

    def holds(document: Any, rest: Sequence[str] = keys) -> bool:
        value = value_at(document, rest)
        return value is not None and accepts(value)

    def cel(parent: FieldPath, rest: Sequence[str] = keys) -> str:
        if not rest:
            return comparison(parent)
        field = parent.child(rest[0])
        if_set = cel(field, rest[1:])
        if not field.may_be_absent:
            return if_set

        # A field that is absent counts as having its default, which may or may not meet the condition.
        if holds(field.default, rest[1:]):
            return f"!has({field.name}) || {if_set}"
        return _and(f"has({field.name})", if_set)

    return FieldCondition(holds, cel)


def _literal(field: FieldPath, value: str | int | bool) -> str:
    """Write a value as a CEL literal. Raises ValueError if the field is an enum that does not have this value."""
    if value not in field.schema.get("enum", [value]):
        raise ValueError(f"{field.name} never has the value {value}")
    return repr(str(value)) if isinstance(value, str) else json.dumps(value)


def _and(*operands: str) -> str:
    """Join CEL expressions with `&&`, leaving out `true`, and putting disjunctions in parentheses."""
    terms = []
    for cel in operands:
        if cel != "true":
            terms.append(f"({cel})" if " || " in cel else cel)
    return " && ".join(terms) or "true"


def _operand(cel: str) -> str:
    """Put a CEL expression in parentheses, unless it is a single term."""
    return f"({cel})" if " " in cel else cel
