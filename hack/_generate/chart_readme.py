"""Write the table of values in each chart's README.md from the comments in its values.yaml, and the schema of
`site.spec` from the model of site.yaml."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from metisfl_site.offers.settings import SiteSpec

from . import ROOT, replace_between

CHARTS = sorted(path.parent for path in ROOT.glob("charts/*/Chart.yaml"))
BEGIN = "<!-- values: written by hack/chart-readme -->\n"
END = "<!-- end of values -->\n"
_MAX_DEFAULT = 60


def readme(chart: Path) -> str:
    """The README's text with a table that is up to date."""
    text = (chart / "README.md").read_text(encoding="utf-8")
    return replace_between(text, BEGIN, END, table((chart / "values.yaml").read_text(encoding="utf-8")))


def table(values: str) -> str:
    """One row for each value that has a comment: its path, default and that comment."""
    tree = yaml.safe_load(values)
    rows = [f"| `{path}` | {_default(_at(tree, path))} | {comment} |" for path, comment in documented(values)]
    return "\n".join(("| value | default | meaning |", "|---|---|---|", *rows)) + "\n"


def documented(values: str) -> Iterator[tuple[str, str]]:
    """(path, comment) for each key with a comment right above it."""
    comment: list[str] = []
    parents: list[tuple[int, str]] = []
    for line in values.splitlines():
        if found := re.fullmatch(r" *# ?(.*)", line):
            comment.append(found[1])
        elif found := re.match(r"( *)([A-Za-z]+):", line):
            indent = len(found[1])
            key = found[2]
            parents = [parent for parent in parents if parent[0] < indent]
            parents.append((indent, key))
            if comment:
                yield ".".join(name for _, name in parents), " ".join(comment)
            comment = []
        else:
            comment = []


def _at(tree: Any, path: str) -> Any:
    for key in path.split("."):
        tree = tree[key]
    return tree


def _default(value: Any) -> str:
    text = json.dumps(value) if not isinstance(value, str) or not value else value
    return f"`{text}`" if len(text) <= _MAX_DEFAULT else "see values.yaml"


def site_schema(chart: Path) -> str:
    """The text of values.schema.json, whose definitions after `strings` are up to date."""
    spec = SiteSpec.model_json_schema(by_alias=True, ref_template="#/definitions/{model}")
    del spec["required"]  # The value is empty for a site with a bundle. The templates check the other case.
    definitions = {**spec.pop("$defs"), "SiteSpec": spec}
    lines = [f'    "{name}": {json.dumps(_checks(each))}' for name, each in definitions.items()]
    current = (chart / "values.schema.json").read_text(encoding="utf-8")
    kept = re.match(r'.*\n    "strings": [^\n]*}', current, re.DOTALL)
    assert kept is not None
    return ",\n".join([kept[0], *lines]) + "\n  }\n}\n"


def _checks(schema: Any) -> Any:
    """A schema without its texts and defaults, and without null, which the site refuses."""
    if not isinstance(schema, dict):
        return schema
    found = {key: _checks(value) for key, value in schema.items() if key not in ("title", "description", "default")}
    if "anyOf" in found:
        choices = [_checks(each) for each in found.pop("anyOf") if each != {"type": "null"}]
        if len(choices) == 1:
            found |= choices[0]
        else:
            found["anyOf"] = choices
    if "patternProperties" in found:
        found["additionalProperties"] = False
    return found


def main() -> None:
    for chart in CHARTS:
        (chart / "README.md").write_text(readme(chart), encoding="utf-8")
        if chart.name == "metisfl-site":
            (chart / "values.schema.json").write_text(site_schema(chart), encoding="utf-8")
