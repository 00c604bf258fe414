"""Finds the type that the models declare at a path of keys and indices."""

from collections.abc import Iterable, Iterator
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from pydantic import BaseModel


def type_at(root: Any, path: Iterable[str | int]) -> Any | None:
    """The type at `path` under `root`, without Annotated and Optional; None if nothing is declared there."""
    current = _unwrapped(root)
    for part in path:
        current = _unwrapped(_child_type(current, part))
        if current is None:
            return None
    return current


def model_at(root: Any, path: Iterable[str | int]) -> type[BaseModel] | None:
    """The model at `path`; None if there is none."""
    declared_type = type_at(root, path)
    return declared_type if _is_model(declared_type) else None


def keys_of(model: type[BaseModel]) -> list[str]:
    """The keys of a model in YAML."""
    return [field.alias or name for name, field in model.model_fields.items()]


def field_paths(root: Any) -> Iterator[tuple[str, ...]]:
    """The paths of all fields under `root`. The entries of a list are represented by the first, as "0"."""
    current = _unwrapped(root)
    if get_origin(current) is list:
        for path in field_paths(get_args(current)[0]):
            yield ("0", *path)
    elif current is not None and _is_model(current):
        for key in keys_of(current):
            yield (key,)
            for path in field_paths(_child_type(current, key)):
                yield (key, *path)


def _child_type(current: Any, part: str | int) -> Any | None:
    """Return the type of the field, item or value `part` within the type `current`, or None if there is none."""
    if _is_model(current):
        for name, field in current.model_fields.items():
            if part == (field.alias or name):
                return field.annotation
        return None
    arguments = get_args(current)
    if get_origin(current) is list and isinstance(part, int):
        return arguments[0]
    if get_origin(current) is dict and isinstance(part, str):
        return arguments[1]
    return None


def _unwrapped(annotation: Any) -> Any | None:
    """Return a type without `Annotated` and `| None`. Returns None for a union of several other types."""
    while True:
        origin = get_origin(annotation)
        if origin is Annotated:
            annotation = get_args(annotation)[0]
        elif origin in (Union, UnionType):
            members = [member for member in get_args(annotation) if member is not NoneType]
            if len(members) != 1:
                return None
            annotation = members[0]
        else:
            return annotation


def _is_model(candidate: Any) -> bool:
    return isinstance(candidate, type) and issubclass(candidate, BaseModel)
