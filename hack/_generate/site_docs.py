"""Write docs/reference/site.md: the fields of a site's policy and of `site.yaml`, from the classes that read them."""

import ast
import inspect
import json
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from metisfl.sites.policy import PolicySpec
from metisfl_coordinator.settings import CoordinatorSpec
from metisfl_site.offers.settings import SiteSpec

from . import ROOT

TARGET = ROOT / "docs" / "reference" / "site.md"
_POLICY = """\
# A site's files

`hack/site-docs` generates this page from the classes that read the files.

## SitePolicy

These are the fields in the `spec` of a [site's policy](../privacy/site-policy.md). A permission that you leave out
allows nothing. A limit that you leave out has its [floor](../privacy/site-policy.md#floors), or else restricts nothing.
"""
_SETTINGS = """\
## Site settings

These are the fields in the `spec` of `site.yaml`, with which a site takes [offers](../operations/offers.md).
"""
_COORDINATOR = """\
## Coordinator settings

These are the fields in the `spec` of `coordinator.yaml`, for
[the coordinator's service](../operations/offers.md#the-coordinators-service).
Files are relative to its folder.
"""


def page() -> str:
    """The whole page."""
    return "\n".join((_POLICY, _table(PolicySpec), _SETTINGS, _table(SiteSpec), _COORDINATOR, _table(CoordinatorSpec)))


def _table(model: type[BaseModel]) -> str:
    return "\n".join(("| field | default | meaning |", "|---|---|---|", *_rows(model, ""), ""))


def _rows(model: type[BaseModel], prefix: str) -> Iterator[str]:
    """A row for each field, followed by those of its own fields. Raises KeyError for a field without a docstring."""
    meanings = _field_docstrings(model)
    for name, field in model.model_fields.items():
        path = f"{prefix}{field.alias}"
        yield f"| `{path}` | {_default(field)} | {meanings[name]} |"
        inner = _inner_model(field.annotation)
        if inner is None or inner is PolicySpec:  # A policy has its own table.
            continue
        if get_origin(field.annotation) is dict:
            path += ".NAME"
        yield from _rows(inner, f"{path}.")


def _field_docstrings(model: type[BaseModel]) -> dict[str, str]:
    (definition,) = ast.parse(inspect.getsource(model)).body
    assert isinstance(definition, ast.ClassDef)
    found = {}
    for statements in pairwise(definition.body):
        match statements:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                found[name] = " ".join(text.split())
    return found


def _inner_model(annotation: Any) -> type[BaseModel] | None:
    """The class of a field's value or, for a mapping, of its values, if that class has fields."""
    for candidate in (annotation, *get_args(annotation)):
        if inspect.isclass(candidate) and issubclass(candidate, BaseModel):
            return candidate
    return None


def _default(field: FieldInfo) -> str:
    if field.is_required():
        return "*required*"
    if field.default in (None, [], {}) or isinstance(field.default, BaseModel):
        return ""
    return f"`{json.dumps(field.default)}`"


def main() -> None:
    TARGET.write_text(page(), encoding="utf-8")
