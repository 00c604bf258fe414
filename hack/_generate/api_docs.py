"""Write docs/reference/api.md (a Federation's fields, conditions and reasons) and the tables in warnings.md."""

from __future__ import annotations

import ast
import inspect
import json
import re
import textwrap
from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum
from typing import Any

from pydantic import BaseModel
from pydantic.alias_generators import to_camel

from metisfl.api import (
    FederationDocument,
    FederationState,
    LearnerDocument,
    ModelDocument,
    RoundDocument,
    RoundProgress,
    WarningDocument,
)
from metisfl.api.analyses import ProblemReason
from metisfl.api.reasons import RunReason
from metisfl.api.security import AuditDocument
from metisfl.api.warnings import WarningReason
from metisfl.spec.field_table import FIXED
from metisfl.spec.status import ConditionType
from metisfl_driver.cluster.crd import schema
from metisfl_learner.warnings.harmless_warnings import HARMLESS
from metisfl_operator.reconcile.reasons import Reason

from . import ROOT

TARGET = ROOT / "docs" / "reference" / "api.md"
WARNINGS = TARGET.with_name("warnings.md")
_WARNINGS_MARK = "<!-- The rest of this page is written by hack/api-docs. -->\n"
_HEAD = """\
# The Federation object

API version `metisfl.dev/v1alpha1`, kind `Federation`, short name `mfed`. `hack/api-docs` generates this page from the
Pydantic classes that validate the object. `kubectl explain mfed.spec.protocol` shows the same descriptions. Real
numbers are strings (`"0.05"`), because Kubernetes objects contain no floats. Fields described "as in a pod" have the
format of the Kubernetes API, and the API server validates them when pods are created.

Fields marked *fixed* cannot change after the federation is created. Changes to all other fields take effect when the
next round begins. In a cluster, it can take up to a minute until the controller reads its new configuration. If you
change images, resources or other pod options, the pods are replaced, and no finished work is lost.
"""
_CONDITIONS = """\
## Conditions

Each condition is a `metav1.Condition`. Its `status` is True or False, its `reason` is one of those below, its `message`
is an explanation, and `observedGeneration` is the generation of the spec that it refers to.
"""
_REASONS = """\
## Reasons

Conditions and Events use these reasons. Their meaning does not change between releases, so you can use them in alerts.
"""
_REST = """\
## The controller's documents

These are the main documents of the [REST API](rest.md).
"""
_DOCUMENTS: dict[str, type[BaseModel]] = {
    "GET /v1/federation": FederationDocument,
    "Entries of `learners`": LearnerDocument,
    "The object `round`": RoundProgress,
    "Entries of `warnings`": WarningDocument,
    "GET /v1/rounds": RoundDocument,
    "GET /v1/models": ModelDocument,
    "GET /v1/audit": AuditDocument,
}
_BOUNDS = (("minimum", "≥ {}"), ("maximum", "≤ {}"), ("maxLength", "at most {} characters"), ("maxItems", "at most {}"))


def api_docs() -> str:
    """The whole page."""
    root = schema()["properties"]
    parts = [_HEAD]
    for part in ("spec", "status"):
        parts += _sections(root[part], part)
    parts += [_CONDITIONS, _table(ConditionType, "condition")]
    parts += [_REASONS, "Reasons that the controller sets:\n", _table(RunReason, "reason")]
    states = ", ".join(f"`{state}`" for state in FederationState if not state.final)
    parts += [f"While the federation runs, the reason of `Progressing` can also be the controller's state: {states}.\n"]
    parts += ["Reasons that the operator sets:\n", _table(Reason, "reason")]
    parts += ["Warnings have [reasons of their own](warnings.md#reasons).\n"]
    return "\n".join((*parts, _REST, *(_document(path, model) for path, model in _DOCUMENTS.items())))


def warnings_docs() -> str:
    """The page about warnings, with tables of reasons that are up to date."""
    text, _ = WARNINGS.read_text(encoding="utf-8").split(_WARNINGS_MARK)
    harmless = textwrap.fill(", ".join(f"`{reason}`" for reason in sorted(HARMLESS)) + ".", 120)
    reasons = _table(WarningReason, "reason", sorted)
    problems = _table(ProblemReason, "problem", sorted)
    return f"{text}{_WARNINGS_MARK}\n{harmless}\n\n## Reasons\n\n{reasons}\n## Problems of analyses\n\n{problems}"


def _sections(node: dict[str, Any], path: str) -> Iterator[str]:
    """One section for each object with fields, the outer ones first."""
    if "properties" not in node:
        return
    yield f"## `{path}`\n"
    if description := _description(node):
        yield f"{description}\n"
    required = node.get("required", [])
    fixed = {each.field for each in FIXED if ".".join(each.path) == path and not each.presence}
    yield "| field | type | default | meaning |\n|---|---|---|---|"
    for name, child in sorted(node["properties"].items(), key=lambda item: (item[0] not in required, item[0])):
        notes = ""
        if name in required:
            notes += " *required*"
        if name in fixed:
            notes += " *fixed*"
        yield f"| `{name}`{notes} | {_type(child)} | {_default(child)} | {_about(child)} |"
    yield ""
    broken = [rule["message"] for rule in node.get("x-kubernetes-validations", []) if "oldSelf" not in rule["rule"]]
    if broken:
        yield "Rules:\n"
        yield from (f"- {_with_code(message, node)}" for message in broken)
        yield ""
    for name, child in node["properties"].items():
        if child.get("type") == "array":
            yield from _sections(child["items"], f"{path}.{name}[]")
        else:
            yield from _sections(child, f"{path}.{name}")


def _with_code(message: str, node: dict[str, Any]) -> str:
    """A rule of `node`, with fields and enum values set as code, and a field with its value written as in YAML."""
    names = set(_names(node))
    # Fields such as `table` are also ordinary words. They count only as the subject, or in a list of fields.
    plain = set(re.findall(r"^(\w+) [a-z]", message)) & set(node["properties"])
    for pair in re.findall(r"\b(?=(\w+), (\w+)(?:,|$))", message):
        if names.issuperset(pair):
            plain.update(pair)

    def mark(word: re.Match[str]) -> str:
        known = plain if re.fullmatch("[a-z0-9]+", word[0]) else names
        return f"`{word[0]}`" if word[0].rpartition(".")[2] in known else word[0]

    marked = re.sub(r"`.*?`|[\w.\[\]]+", mark, message)
    return re.sub(r"(`[a-z][\w.]*)` (?:`([A-Z]\w*)`|(false|\d+)\b)", r"\1: \2\3`", marked)


def _names(node: dict[str, Any]) -> Iterator[str]:
    """All field names and enum values in a schema."""
    yield from node.get("enum", ())
    for name, child in node.get("properties", {}).items():
        yield name
        yield from _names(child.get("items", child))


def _document(path: str, model: type[BaseModel]) -> str:
    """One REST document, by the descriptions of its fields."""
    rows = [f"| `{to_camel(name)}` | {field.description or ''} |" for name, field in model.model_fields.items()]
    return "\n".join((f"### {path}\n", f"{inspect.getdoc(model)}\n", "| key | meaning |", "|---|---|", *rows, ""))


def _description(node: dict[str, Any]) -> str:
    """A field's description, with its example set as code."""
    text, mark, example = node.get("description", "").partition("For example: ")
    return f"{text}{mark}`{example.removesuffix('.')}`" if example else text


def _type(node: dict[str, Any]) -> str:
    if "enum" in node:
        return " \\| ".join(f"`{value}`" for value in node["enum"])
    match node["type"]:
        case "array":
            return f"list of {_type(node['items'])}"
        case "object" if "additionalProperties" in node:
            return f"map to {_type(node['additionalProperties'])}"
        case "object" if "properties" not in node:
            return "as in Kubernetes"
        case kind:
            return str(kind)


def _default(node: dict[str, Any]) -> str:
    if "default" not in node or isinstance(node["default"], dict):
        return ""
    return f"`{json.dumps(node['default'])}`"


def _about(node: dict[str, Any]) -> str:
    bounds = ", ".join(words.format(node[key]) for key, words in _BOUNDS if key in node and key != "maxLength")
    text = _first_part(node) if "properties" in (node.get("items") or node) else _description(node)
    parts = [text] if text else []
    if bounds:
        parts.append(f"({bounds})")
    return " ".join(parts).replace("|", "\\|")


def _first_part(node: dict[str, Any]) -> str:
    """The first sentence of the description of an object that has a section of its own."""
    return node.get("description", "").partition(". ")[0].rstrip(".") + "."


def _table(words: type[StrEnum], head: str, order: Callable[[Iterable[str]], list[str]] = list) -> str:
    rows = order(f"| `{word}` | {meaning} |" for word, meaning in documented(words).items())
    return "\n".join((f"| {head} | meaning |", "|---|---|", *rows, ""))


def documented(words: type[StrEnum]) -> dict[str, str]:
    """Each member's value with the text below it in the source; empty where there is none."""
    (definition,) = ast.parse(textwrap.dedent(inspect.getsource(words))).body
    assert isinstance(definition, ast.ClassDef)
    found: dict[str, str] = {}
    last = ""
    for statement in definition.body:
        if isinstance(statement, ast.Assign) and isinstance(statement.targets[0], ast.Name):
            last = words[statement.targets[0].id].value
            found[last] = ""
        elif isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant) and last:
            found[last] = " ".join(str(statement.value.value).split())
    return found


def main() -> None:
    TARGET.write_text(api_docs(), encoding="utf-8")
    WARNINGS.write_text(warnings_docs(), encoding="utf-8")
