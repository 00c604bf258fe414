"""Write docs/reference/api.md (a Federation's fields, conditions and reasons) and the tables in warnings.md."""

import ast
import inspect
import json
import re
import textwrap
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from enum import StrEnum
from itertools import groupby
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
from metisfl.faults import Fault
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

Fields marked *fixed* cannot [change](../operations/changes.md) after the federation is created. A nested field marked
*required* is only required if you set its parent. If you break one of the rules below, the error has further details.
"""
_CONDITIONS = """\
## Conditions

Each [condition](#statusconditions) has one of the reasons below.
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
_BOUNDS = (("minimum", "≥ {}"), ("maximum", "≤ {}"), ("maxItems", "at most {}"))


def api_docs() -> str:
    """The whole page."""
    root = deepcopy(schema()["properties"])
    _refer_to_pod_settings(root["spec"]["properties"])
    parts = [_HEAD]
    for part in ("spec", "status"):
        parts += _sections(root[part], part, {})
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
    faults = _table(Fault, "fault", sorted)
    tables = f"## Faults\n\n{faults}\n## Reasons\n\n{reasons}\n## Problems of analyses\n\n{problems}"
    return f"{text}{_WARNINGS_MARK}\n{harmless}\n\n{tables}"


def _refer_to_pod_settings(fields: dict[str, Any]) -> None:
    """Replace the controller's fields that a learner group has too with a sentence that names them."""
    controller, of_group = fields["controller"], fields["learnerGroups"]["items"]["properties"]
    shared = sorted(name for name, child in controller["properties"].items() if child == of_group.get(name))
    for name in shared:
        del controller["properties"][name]
    names = ", ".join(f"`{name}`" for name in shared)
    controller["description"] += f"\n\nIt also has these fields of a [learner group](#speclearnergroups): {names}."


def _sections(node: dict[str, Any], path: str, paths: dict[str, str]) -> Iterator[str]:
    """A section for this object, and then those for its fields.

    `paths` has the path of each section by its schema, so that equal objects share a section.
    """
    yield f"## `{path}`\n"
    if description := _description(node):
        yield f"{description}\n"
    yield "| field | type | default | meaning |\n|---|---|---|---|"
    yield from _rows(node, path, paths)
    yield ""
    if rules := _rules(node):
        yield "Rules:\n"
        yield from _grouped(rules)
        yield ""
    for name, child in node["properties"].items():
        inner = child.get("items", child)
        inner_path = f"{path}.{_step(name, child)}"
        if paths.get(json.dumps(inner)) == inner_path:
            yield from _sections(inner, inner_path, paths)


def _rows(node: dict[str, Any], path: str, paths: dict[str, str], prefix: str = "") -> Iterator[str]:
    """A row for each field. The fields of a small object follow its row, and other objects are added to `paths`."""
    required = node.get("required", [])
    fixed = {each.field for each in FIXED if ".".join(each.path) == path and not each.presence}
    for name, child in sorted(node["properties"].items(), key=lambda item: (item[0] not in required, item[0])):
        field = f"`{prefix}{name}`"
        notes = ""
        if name in required:
            notes += " *required*"
        if name in fixed:
            notes += " *fixed*"
        inner = child.get("items", child)
        inner_path = f"{path}.{_step(name, child)}"
        has_section = "properties" in inner and not _is_small(inner, inner_path)
        if has_section:
            section = paths.setdefault(json.dumps(inner), inner_path)
            field = f"[{field}](#{re.sub('[^a-z0-9]', '', section.lower())})"
        text = _first_part(child) if has_section else _description(child)
        if path.startswith("spec"):  # Only the operator writes the status, so its bounds do not concern the reader.
            text += _bounds(child)
        meaning = text.strip().replace("|", "\\|")
        yield f"| {field}{notes} | {_type(child)} | {_default(child)} | {meaning} |"
        if "properties" in inner and not has_section:
            yield from _rows(inner, inner_path, paths, f"{_step(name, child)}.")


def _step(name: str, node: dict[str, Any]) -> str:
    """A field's part of a path."""
    return f"{name}[]" if "items" in node else name


def _is_small(node: dict[str, Any], path: str) -> bool:
    """Whether an object needs no section. The direct fields of `spec` and `status` always have one."""
    fields = node["properties"].values()
    is_flat = not any("properties" in child.get("items", child) for child in fields)
    return len(fields) <= 2 and is_flat and not _rules(node) and path.count(".") > 1


def _rules(node: dict[str, Any]) -> list[str]:
    """The rules across an object's fields, without the reasons and the advice that their messages add."""
    rules = []
    for rule in node.get("x-kubernetes-validations", []):
        if "oldSelf" not in rule["rule"] and not _is_described(rule["message"], node):
            statement = rule["message"].partition(": ")[0]
            is_complete = re.search(" (requires|cannot be|must not) ", statement)
            rules.append(_with_code(statement if is_complete else rule["message"], node))
    return rules


def _is_described(message: str, node: dict[str, Any]) -> bool:
    """Whether a rule only names the types that a field is for, and the field's description begins with them too."""
    rule = re.fullmatch(
        r"(?:\w+\.)?(\w+) is (?:required )?for (?:types?|rule|codec) (.+?)(?: only|, and not .*)", message
    )
    if rule is None:
        return False
    beginning = re.split("[:.]|, (?:which|in which)", node["properties"][rule[1]]["description"])[0]
    return set(re.findall(r"\b[A-Z]\w+", beginning)) - {"For", "Required"} == set(re.findall(r"\b[A-Z]\w+", rule[2]))


def _grouped(rules: list[str]) -> Iterator[str]:
    """A list of rules, in which consecutive requirements of one setting name that setting once."""
    for subject, group in groupby(rules, key=lambda rule: rule.partition(" requires ")[0]):
        rules_of_subject = list(group)
        if len(rules_of_subject) == 1:
            yield f"- {rules_of_subject[0]}"
        else:
            yield f"- {subject} requires:"
            yield from (f"    - {rule.partition(' requires ')[2]}" for rule in rules_of_subject)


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
    return re.sub(r"For example: ([{\[].*[}\]])", r"For example: `\1`", node.get("description", ""))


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


def _bounds(node: dict[str, Any]) -> str:
    bounds = ", ".join(words.format(node[key]) for key, words in _BOUNDS if key in node)
    return f" ({bounds})" if bounds else ""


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
