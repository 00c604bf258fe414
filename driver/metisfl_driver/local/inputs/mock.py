"""`metisfl run --mock`: a federation whose learners all run here, on invented rows, and the marks on its outputs."""

import csv
import io
import math
import os
from collections.abc import Iterator
from itertools import compress
from pathlib import Path
from statistics import NormalDist
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api import FederationDocument, WarningDocument
from metisfl.api.warnings import WarningReason
from metisfl.faults import Fault
from metisfl.host.files import write_text
from metisfl.spec import Federation, FederationSpec, SpecError, parse_federation
from metisfl.spec.analyses import Family
from metisfl.spec.derived import Recipe
from metisfl.spec.expressions import Node, ValueKind
from metisfl.spec.federation import MAX_NAME_LENGTH, MOCK_ANNOTATION
from metisfl.spec.table import ColumnSpec, ColumnType, TimeSpec
from metisfl.tables.evaluation import DerivedColumns

NOTICE = "this is a mock run on invented rows; its results say nothing about any real data"
PREFIX = "mock-"

_TABLES = "mock-data"
_FEWEST_ROWS = 600
_MOST_ROWS = 20_000
_SPARE_ROWS_FACTOR = 4
"""With expressions, so many times more rows are drawn, because some are not valid and others are excluded."""

_MAX_ANALYSIS_NAME = 63
_FIRST_DATE = np.datetime64("2000-01-01")
_DAYS = 10_000
_ROWS_PER_FEATURE = 20
_HIDDEN_WEIGHT = 0.5
"""The weight of one hidden value of each row in all of its columns, so that models have something to learn."""


def mocked(federation: Federation, root: Path) -> Federation:
    """Return the federation as it runs with `--mock`: with marked names, invented tables, and only local learners.

    The tables are in the folder `root`. Raises SpecError if the federation has no `spec.table`.
    """
    spec = federation.spec
    if spec.table is None:
        raise SpecError(["spec.table: --mock invents rows from it, and it is not set"])
    document = federation.model_dump(mode="json", by_alias=True, exclude_unset=True)
    metadata = document["metadata"]
    fields = document["spec"]
    metadata["name"] = _with_mock_prefix(metadata["name"], MAX_NAME_LENGTH)
    metadata["annotations"] = {**(metadata.get("annotations") or {}), MOCK_ANNOTATION: NOTICE}
    # Nothing invented may arrive where real results are expected.
    for name in ("output", "tracking"):
        fields.pop(name, None)
    for analysis in fields.get("analyses") or ():
        analysis["name"] = _with_mock_prefix(analysis["name"], _MAX_ANALYSIS_NAME)
        if weights := analysis.get("weights"):
            weights["from"] = _with_mock_prefix(weights["from"], _MAX_ANALYSIS_NAME)
    _use_invented_tables(fields, root)
    _run_sites_here(fields["learnerGroups"], spec)
    if spec.analyses and any(group.get("replicas", 1) > 1 for group in fields["learnerGroups"]):
        # Masks can need several learners of one site, and each group has only one invented table.
        fields["accept"] = list(dict.fromkeys([*(spec.accept or ()), Fault.ROWS_REPEATED]))
    fields["learner"].pop("environment", None)
    return parse_federation(document)


def _use_invented_tables(fields: dict[str, Any], root: Path) -> None:
    """Replace the parameters in a spec's `fields` that say where real tables are and how they are read."""
    for part in (fields.setdefault("learner", {}), *fields["learnerGroups"]):
        parameters = part.get("parameters", {}).items()
        part["parameters"] = {
            name: value for name, value in parameters if name != "data" and not name.startswith("table.")
        }
    for group in fields["learnerGroups"]:
        group["parameters"]["data"] = str(root / _TABLES / f"{group['name']}.csv")


def _run_sites_here(groups: list[dict[str, Any]], spec: FederationSpec) -> None:
    """Turn each external group into a local one, with no more learners than a round needs."""
    masks = spec.secure_aggregation
    needed = max(spec.selection.min_learners or 1, masks.min_contributors if masks else 1)
    for group in groups:
        if group.pop("external", False):
            group["replicas"] = min(group.pop("maxLearners"), needed)


def named_files(federation: Federation) -> list[str]:
    """Return the names of the parameters of a mock run whose values still name real files."""
    group_parameters = [group.parameters for group in federation.spec.learner_groups]
    names = set()
    for parameters in (federation.spec.learner.parameters, *group_parameters):
        for name, value in parameters.items():
            looks_like_path = "/" in value or "." in value
            if name != "data" and looks_like_path and os.path.exists(value):  # noqa: PTH110
                names.add(name)
    return sorted(names)


def write_tables(federation: Federation, root: Path) -> None:
    """Write a table for each group. The same federation always gets the same rows. Raises OSError."""
    (root / _TABLES).mkdir(exist_ok=True)
    write_text(root / "MOCK.txt", f"{NOTICE.capitalize()}.\n")
    for seed, group in enumerate(federation.spec.learner_groups):
        columns = invented(federation.spec, seed)
        text = io.StringIO()
        writer = csv.writer(text)
        writer.writerow(list(columns))
        writer.writerows(zip(*columns.values(), strict=True))
        write_text(root / _TABLES / f"{group.name}.csv", text.getvalue())


def invented(spec: FederationSpec, seed: int) -> dict[str, list[Any]]:
    """Return the invented columns of one site. Each value of a category is about equally frequent."""
    recipe = spec.recipe
    assert recipe is not None
    criteria = list(recipe.criteria)
    for analysis in spec.analyses or ():
        criteria += recipe.criteria_of(analysis.where)
    nodes = [node for expression in (*recipe.formulas.values(), *criteria) for node in expression.walk()]
    kinds = _number_kinds(spec, recipe, nodes)
    rows = _needed_rows(recipe)
    if nodes:
        rows *= _SPARE_ROWS_FACTOR

    generator = np.random.default_rng(seed)
    hidden = generator.normal(size=rows)
    columns = {}
    for column in recipe.table.columns:
        # Mix the hidden value and the column's own noise into a standard normal value, and map that to (0, 1).
        noise_weight = (1 - _HIDDEN_WEIGHT**2) ** 0.5
        normal = _HIDDEN_WEIGHT * hidden + noise_weight * generator.normal(size=rows)
        uniform = np.array([NormalDist().cdf(value) for value in normal]).clip(1e-9, 1 - 1e-9)
        if recipe.table.time and column.name in recipe.table.time.columns:
            columns[column.name] = _dates_around(column, recipe.table.time, generator.uniform(size=rows))
        else:
            columns[column.name] = _column_values(column, kinds.get(column.name), uniform)

    valid = _valid_rows(recipe, criteria, kinds, columns)
    if recipe.table.person:
        columns[recipe.table.person] = [f"mock-{seed}-{row}" for row in range(rows)]
    return {name: list(compress(values, valid)) for name, values in columns.items()}


def _needed_rows(recipe: Recipe) -> int:
    """Return a number of rows that is enough to fit a model, and to count each value of a category."""
    # A number is one feature, and a category is one for each of its values.
    widths = [len(column.values or ()) or 1 for column in recipe.columns.values()]
    for_models = _ROWS_PER_FEATURE * sum(widths)
    for_counts = 8 * recipe.table.min_count * max(widths)
    return min(_MOST_ROWS, max(_FEWEST_ROWS, for_models, for_counts))


def _valid_rows(
    recipe: Recipe, criteria: list[Node], kinds: dict[str | None, str], columns: dict[str, list[Any]]
) -> NDArray[np.bool_]:
    """Return a mask of the rows in which all expressions have a value, and all derived durations are positive."""
    arrays = {column.name: _as_read(column, columns[column.name]) for column in recipe.table.columns}
    row_count = len(columns[recipe.table.columns[0].name])
    evaluation = DerivedColumns(recipe, arrays, row_count)

    valid = np.ones(evaluation.size, np.bool_)
    traces = [evaluation.trace(recipe.formulas, valid)]
    traces += [evaluation.select([criterion]).trace for criterion in criteria]
    for trace in traces:
        for rows in trace.faults.values():
            valid &= ~rows

    for name in recipe.formulas:
        if kinds.get(name) == "positive":
            valid &= ~(evaluation.column(name) <= 0)
    return valid


def _as_read(column: ColumnSpec, values: list[Any]) -> NDArray[Any]:
    """Return the values as a learner reads them: categories as indices, and numbers and dates (in days) as floats."""
    if column.values is not None:
        indices = {value: index for index, value in enumerate(column.values)}
        return np.array([indices[value] for value in values], np.int32)
    if column.is_number:
        return np.array(values, np.float64)
    if column.is_text:
        return np.array(values, object)
    return np.array(values, "datetime64[h]").astype(np.float64) / 24


def _number_kinds(spec: FederationSpec, recipe: Recipe, nodes: list[Node]) -> dict[str | None, str]:
    """Return, by column, which numbers the study uses as durations ("positive"), counts or binary values.

    `nodes` are all parts of the study's expressions.
    """
    table = recipe.table
    durations = [table.event and table.target]  # With an event column, the target is the time until that event.
    counts = []
    binary = [table.event]
    for analysis in spec.analyses or ():
        durations += [analysis.time, analysis.exposure]
        binary.append(analysis.event)
        if analysis.family is Family.POISSON:
            counts.append(analysis.outcome)
        elif analysis.family is Family.BINOMIAL:
            binary.append(analysis.outcome)

    # A column that is used as a condition or compared with 0 and 1 is binary. Other constants make it a count.
    for node in nodes:
        sources = [name for argument in node.arguments for name in _source_columns(argument)]
        constants = {*node.constants, *(value for argument in node.arguments for value in argument.constants)}
        if node.operation == "truth":
            binary += sources
        elif node.operation in ("==", "!=", "in") and constants:
            if constants <= {0, 1}:
                binary += sources
            else:
                counts += sources

    # The sources of a derived column are of the same kind.
    for name, formula in reversed(recipe.formulas.items()):
        for names in (durations, counts, binary):
            if name in names:
                names.extend(_source_columns(formula))
    return dict.fromkeys(durations, "positive") | dict.fromkeys(counts, "count") | dict.fromkeys(binary, "binary")


def _source_columns(node: Node) -> Iterator[str]:
    """Yield the names of the numeric columns whose values an expression can return unchanged."""
    if node.operation == "column" and node.type.kind is ValueKind.NUMBER:
        yield node.text
    elif node.operation in ("if", "min", "max", "same"):
        for argument in node.arguments:
            yield from _source_columns(argument)


def _column_values(column: ColumnSpec, kind: str | None, uniform: NDArray[np.float64]) -> list[Any]:
    """Turn numbers between 0 and 1 into values of the column. `kind` is its entry in the result of `_number_kinds`."""
    if column.values is not None:
        return [column.values[index] for index in (uniform * len(column.values)).astype(int)]
    if column.type is ColumnType.DATE:
        return _dates(column, uniform)
    if column.is_text:
        return [f"an invented text about topic{int(10 * draw)} and item{row}" for row, draw in enumerate(uniform)]
    if kind == "binary":
        return [int(draw > 0.6) for draw in uniform]
    low, high = _range_of(column, kind)
    if kind == "count":
        lowest_count = np.ceil(low)
        possible_counts = np.floor(high) - lowest_count + 1
        return [int(count) for count in np.floor(lowest_count + uniform * possible_counts)]
    return [float(value) for value in (low + uniform * (high - low)).clip(low, high)]


def _dates(column: ColumnSpec, uniform: NDArray[np.float64]) -> list[str]:
    """Turn numbers between 0 and 1 into dates within the column's years. Dates with parts also get a time of day."""
    if not column.parts:
        return [str(_FIRST_DATE + days) for days in (uniform * _DAYS).astype(int)]
    years = _DAYS // 365
    first_year = math.ceil(float(column.min or min(2000, float(column.max or "inf") - years)))
    last_year = math.floor(float(column.max or first_year + years))
    start, end = (np.datetime64(f"{year:04}-01-01T00") for year in (first_year, last_year + 1))
    hours = (uniform * (end - start).astype(int)).astype(int)
    return [f"{start + hour}:00" for hour in hours]


def _dates_around(column: ColumnSpec, time: TimeSpec, uniform: NDArray[np.float64]) -> list[Any]:
    """Turn numbers between 0 and 1 into values of a column of `time`, within its bounds, so that some are held out."""
    if column.values is not None:
        return _column_values(column, None, uniform)
    if column.is_number:
        year = time.first_day.year
        first, last = {time.column: (year - 3, year + 1), time.month: (1, 12), time.day: (1, 28)}[column.name]
        numbers = np.floor(first + uniform * (last - first + 1))
        return [int(number) for number in numbers.clip(float(column.min or first), float(column.max or last))]
    first_held_out = np.datetime64(time.held_out_from, "h")
    moments = first_held_out + np.floor((uniform - 0.8) * 2 * 365 * 24).astype(int)
    start = np.datetime64(f"{math.ceil(float(column.min or 1)):04}-01-01T00")
    end = np.datetime64(f"{math.floor(float(column.max or 9999)):04}-12-31T23")
    return [f"{moment}:00" for moment in moments.clip(start, end)]


def _range_of(column: ColumnSpec, kind: str | None) -> tuple[float, float]:
    """Return the lowest and the highest value to invent for a numeric column."""
    width = 10 if kind == "count" else 100
    default_high = max(0.0, float(column.min or 0)) + width
    high = default_high if column.max is None else float(column.max)
    if column.min is not None:
        low = float(column.min)
    elif high > 0:
        low = 0.0
    else:
        low = high - width
    if kind and high > 0:
        low = max(low, 0.0)  # Counts and durations are not negative.
    return low, high


def marked(document: FederationDocument) -> FederationDocument:
    """Add the warning that this is a mock run. The terminal, the summary and the report all show it."""
    warning = WarningDocument(reason=WarningReason.MOCK_RUN, message=NOTICE)
    return document.model_copy(update={"warnings": [warning, *document.warnings]})


def _with_mock_prefix(name: str, most: int) -> str:
    """Return the name with the prefix of mock runs, shortened to a valid name of at most `most` characters."""
    return f"{PREFIX}{name}"[:most].rstrip("-.")
