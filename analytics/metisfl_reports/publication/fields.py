"""Rounds each number of a document as its `QuantityKind` requires. No number is computed from a rounded one."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, get_args

from pydantic import BaseModel

from metisfl.api.kinds import QuantityKind
from metisfl_reports.publication import digits
from metisfl_reports.publication.special import special_fields

_ROUNDINGS: Mapping[QuantityKind, Callable[[float], float]] = {
    QuantityKind.COUNT: digits.whole,
    QuantityKind.ESTIMATE: digits.estimate,
    QuantityKind.P_VALUE: digits.p_value,
    QuantityKind.PERCENT: partial(digits.decimals, places=1),
    QuantityKind.DIFFERENCE: partial(digits.decimals, places=2),
    QuantityKind.PROBABILITY: digits.probability,
}


def with_rounded_numbers[Part: BaseModel](exact: Part) -> Part:
    """Return a copy for publication. Raises TypeError for a number whose field declares no kind."""
    model_class = type(exact)
    fields = {
        name: _rounded_value(value, kind_of(model_class, name), f"{model_class.__name__}.{name}")
        for name, value in exact
    }
    public = exact.model_copy(update=fields)
    return public.model_copy(update=special_fields(exact, public))


def kind_of(part: type[BaseModel], name: str) -> QuantityKind | None:
    """The kind that a field declares, also within a union, a list or a dictionary."""
    field = part.model_fields[name]
    pending = [field.annotation, *field.metadata]
    while pending:
        annotation = pending.pop()
        if isinstance(annotation, QuantityKind):
            return annotation
        pending += get_args(annotation)
    return None


def _rounded_value(value: Any, kind: QuantityKind | None, field: str) -> Any:
    """Return a field's value with all its numbers rounded as `kind` requires. `field` names it in the error."""
    if value is None or isinstance(value, str | bool) or kind in (QuantityKind.SETTING, QuantityKind.COARSE):
        return value
    if kind is QuantityKind.TEAM_ONLY:
        return type(value)() if isinstance(value, list | dict) else None
    if isinstance(value, BaseModel):
        return with_rounded_numbers(value)
    if isinstance(value, list):
        return [_rounded_value(item, kind, field) for item in value]
    if isinstance(value, dict):
        return {key: _rounded_value(item, kind, field) for key, item in value.items()}
    if kind is None:
        raise TypeError(f"{field} declares no kind of number, so it cannot be published; see metisfl.api.kinds")
    return _ROUNDINGS[kind](value)
