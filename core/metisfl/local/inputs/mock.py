"""`metisfl run --mock`: a federation whose learners all run here, on invented rows, and the marks on its outputs."""

from __future__ import annotations

import csv
import io
import os
from pathlib import Path
from statistics import NormalDist
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api import FederationDocument, WarningDocument
from metisfl.api.warnings import WarningReason
from metisfl.host.files import write_text
from metisfl.spec import Federation, FederationSpec, SpecError, parse_federation
from metisfl.spec.analyses import Family
from metisfl.spec.federation import MAX_NAME_LENGTH, MOCK_ANNOTATION
from metisfl.spec.table import ColumnSpec

NOTICE = "this is a mock run on invented rows; its results say nothing about any real data"
PREFIX = "mock-"

_TABLES = "mock-data"
_FEWEST_ROWS, _MOST_ROWS = 600, 20_000
_SHARED = 0.5
"""The weight of one hidden value of each row in all of its columns, so that models have something to learn."""


def mocked(federation: Federation, root: Path) -> Federation:
    """The federation for a mock run in the folder `root`. Raises SpecError."""
    spec = federation.spec
    if spec.table is None:
        raise SpecError(["spec.table: --mock invents rows from it, and it is not set"])
    document = federation.model_dump(mode="json", by_alias=True, exclude_unset=True)
    metadata, fields = document["metadata"], document["spec"]
    metadata["name"] = _marked(metadata["name"], MAX_NAME_LENGTH)
    metadata["annotations"] = {**(metadata.get("annotations") or {}), MOCK_ANNOTATION: NOTICE}
    # Nothing invented may arrive where real results are expected.
    for name in ("output", "tracking"):
        fields.pop(name, None)
    for analysis in fields.get("analyses") or ():
        analysis["name"] = _marked(analysis["name"], 63)
    masks = spec.secure_aggregation
    needed = max(spec.selection.min_learners or 1, masks.min_contributors if masks else 1)
    for part in (fields.setdefault("learner", {}), *fields["learnerGroups"]):
        given = part.get("parameters", {}).items()
        part["parameters"] = {name: value for name, value in given if name != "data" and not name.startswith("table.")}
    for group in fields["learnerGroups"]:
        group["parameters"]["data"] = str(root / _TABLES / f"{group['name']}.csv")
        if group.pop("external", False):
            group["replicas"] = min(group.pop("maxLearners"), needed)
    return parse_federation(document)


def named_files(federation: Federation) -> list[str]:
    """The parameters of a mock run that still name real files."""
    parts = (federation.spec.learner.parameters, *(group.parameters for group in federation.spec.learner_groups))
    values = ((name, value) for part in parts for name, value in part.items() if name != "data")
    return sorted({name for name, value in values if {"/", "."} & set(value) and os.path.exists(value)})  # noqa: PTH110


def write_tables(federation: Federation, root: Path) -> None:
    """The same federation always gets the same rows. Raises OSError."""
    (root / _TABLES).mkdir(exist_ok=True)
    write_text(root / "MOCK.txt", f"{NOTICE.capitalize()}.\n")
    for seed, group in enumerate(federation.spec.learner_groups):
        columns, text = invented(federation.spec, seed), io.StringIO()
        csv.writer(text).writerows([list(columns), *zip(*columns.values(), strict=True)])
        write_text(root / _TABLES / f"{group.name}.csv", text.getvalue())


def invented(spec: FederationSpec, seed: int) -> dict[str, list[Any]]:
    """The columns of one site. Each value of a category is about equally frequent."""
    table, chance = spec.table, np.random.default_rng(seed)
    assert table is not None
    widths = [len(column.values or [0]) for column in table.columns]
    rows = min(_MOST_ROWS, max(_FEWEST_ROWS, 20 * sum(widths), 8 * table.min_count * max(widths)))
    hidden, kinds, columns = chance.normal(size=rows), _kinds(spec), {}
    for column in table.columns:
        normal = _SHARED * hidden + (1 - _SHARED**2) ** 0.5 * chance.normal(size=rows)
        uniform = np.array([NormalDist().cdf(each) for each in normal]).clip(1e-9, 1 - 1e-9)
        columns[column.name] = _values(column, kinds.get(column.name), uniform)
    return columns | ({table.person: [f"mock-{seed}-{row}" for row in range(rows)]} if table.person else {})


def _kinds(spec: FederationSpec) -> dict[str | None, str]:
    """What the study takes numbers for, beyond their declaration."""
    table, analyses = spec.table, spec.analyses or ()
    assert table is not None
    durations = [table.event and table.target, *(name for each in analyses for name in (each.time, each.exposure))]
    counts = [each.outcome for each in analyses if each.family is Family.POISSON]
    binary = [table.event, *(each.event for each in analyses)]
    binary += [each.outcome for each in analyses if each.family is Family.BINOMIAL]
    return dict.fromkeys(durations, "positive") | dict.fromkeys(counts, "count") | dict.fromkeys(binary, "binary")


def _values(column: ColumnSpec, kind: str | None, uniform: NDArray[np.float64]) -> list[Any]:
    if column.values is not None:
        return [column.values[index] for index in (uniform * len(column.values)).astype(int)]
    if kind == "binary":
        return [int(each > 0.6) for each in uniform]
    width = 10 if kind == "count" else 100
    high = float(column.max) if column.max is not None else max(0.0, float(column.min or 0)) + width
    low = float(column.min) if column.min is not None else 0.0 if high > 0 else high - width
    low = max(low, 0.0) if kind and high > 0 else low
    if kind == "count":
        return [int(each) for each in np.floor(np.ceil(low) + uniform * (np.floor(high) - np.ceil(low) + 1))]
    return [float(each) for each in (low + uniform * (high - low)).clip(low, high)]


def marked(document: FederationDocument) -> FederationDocument:
    """The terminal, the summary and the report all show its warnings."""
    warning = WarningDocument(reason=WarningReason.MOCK_RUN, message=NOTICE)
    return document.model_copy(update={"warnings": [warning, *document.warnings]})


def _marked(name: str, most: int) -> str:
    return f"{PREFIX}{name}"[:most].rstrip("-.")
