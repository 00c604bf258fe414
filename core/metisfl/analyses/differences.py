"""Finds the results that together reveal a small count. Pure.

Each result hides its own small counts. But the table of all patients minus that of the women is the table of the men,
a model of all sites minus one without a site has that site's events, and a model can show a total that a table rounds.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import NamedTuple, TypeAlias

from metisfl.analyses.built_in import listed
from metisfl.api.analyses import AnalysisResult, Cell, RegressionResult, TableResult

REASON = "SmallDifference"


@dataclass(frozen=True)
class SmallDifference:
    """An analysis, and the others with which it reveals a count. It holds no count, so anybody may see it."""

    analysis: str
    others: list[str]
    message: str


class _Place(NamedTuple):
    """What a count is of. `value` is only set for a value of a category.

    `group` is a table's column `by` with one of its values, or a model's outcome with or without the event. It is None
    for all rows.
    """

    column: str
    kind: str
    value: str | None
    group: tuple[str, str | bool] | None


_Counts: TypeAlias = dict[_Place, int]


def small_differences(results: Mapping[str, AnalysisResult]) -> Iterator[SmallDifference]:
    """Yield the analyses whose exact counts, subtracted from those of others, give a small or a withheld count."""
    tables = {}
    models = {}
    counts = {}
    rows = {}
    for name, result in results.items():
        if not isinstance(result, TableResult | RegressionResult) or result.has_only_rounded_counts:
            continue
        rows[name] = result.rows
        if isinstance(result, TableResult):
            tables[name] = result
            counts[name] = _table_counts(result)
        else:
            models[name] = result
            counts[name] = _model_counts(result)
    yield from _between_tables(tables, counts)
    yield from _between_models(models, counts)
    yield from _revealed_totals(tables, rows, counts)


def _between_tables(tables: Mapping[str, TableResult], counts: Mapping[str, _Counts]) -> Iterator[SmallDifference]:
    """Yield each pair of tables that have exact counts in the same cell, and whose difference there is small."""
    for earlier, later in combinations(tables, 2):
        min_count = max(tables[earlier].min_count, tables[later].min_count)
        differences = _differences(counts[earlier], counts[later])
        columns = _columns_with_small(differences, min_count)
        if columns and not _have_other_rows(list(differences.values()), min_count):
            message = (
                f"subtracting the tables '{earlier}' and '{later}' gives a count below {min_count} for "
                f"{_once(columns)}; if one table's patients are among the other's, publish only one of them"
            )
            yield SmallDifference(later, [earlier], message)


def _between_models(models: Mapping[str, RegressionResult], counts: Mapping[str, _Counts]) -> Iterator[SmallDifference]:
    """Yield each model whose further criteria exclude rows of other models, and a count of these rows is small.

    Models that differ only by missing values are not compared. Most studies have them, and they single out no group.
    """
    for name, part in models.items():
        wholes = []
        columns = []
        for other, whole in models.items():
            if whole.outcome != part.outcome or not _criteria(whole) < _criteria(part):
                continue
            differences = _differences(counts[other], counts[name])
            small = _columns_with_small(differences, part.min_count)
            if small and min(differences.values()) >= 0:
                wholes.append(other)
                columns += small
        if wholes:
            message = (
                f"subtracting the rows and events of '{name}' from those of {listed(wholes, 'or')} gives a count below "
                f"{part.min_count} for {_once(columns)}; publish '{name}' without its counts"
            )
            yield SmallDifference(name, wholes, message)


def _revealed_totals(
    tables: Mapping[str, TableResult], rows: Mapping[str, int | None], counts: Mapping[str, _Counts]
) -> Iterator[SmallDifference]:
    """Yield each table that withholds a total which other results of the same rows show exactly."""
    for name, table in tables.items():
        # The total of a line gives away its only cell that is hidden or rounded.
        totals = [
            _Place(line.column, line.kind, line.value, None)
            for line in table.characteristics
            if line.total and _is_withheld(line.total) and sum(map(_is_withheld, line.cells)) == 1
        ]
        revealing = []
        columns = []
        for other, other_counts in counts.items():
            revealed = [place.column for place in totals if place in other_counts]
            if revealed and rows[other] == rows[name] and not any(_differences(counts[name], other_counts).values()):
                revealing.append(other)
                columns += revealed
        if revealing:
            message = (
                f"the table '{name}' hides or rounds cells of {_once(columns)}, but they follow from the exact counts "
                f"in {listed(revealing)}; merge rare values, or publish the table without these columns"
            )
            yield SmallDifference(name, revealing, message)


def _differences(one: _Counts, other: _Counts) -> _Counts:
    return {place: count - other[place] for place, count in one.items() if place in other}


def _columns_with_small(differences: _Counts, min_count: int) -> list[str]:
    return [place.column for place, difference in differences.items() if 0 < abs(difference) < min_count]


def _once(columns: list[str]) -> str:
    """List each of the columns once, for a message."""
    return listed(list(dict.fromkeys(columns)))


def _have_other_rows(differences: list[int], min_count: int) -> bool:
    """Return whether each table has at least `min_count` rows that the other lacks, as those of men and women do.

    A difference of such tables is not the count of any patients.
    """
    return max(differences) >= min_count and min(differences) <= -min_count


def _criteria(model: RegressionResult) -> set[str]:
    return {criterion for exclusion in model.excluded for criterion in exclusion.criteria}


def _is_withheld(cell: Cell) -> bool:
    return cell.count is None or cell.rounded


def _table_counts(table: TableResult) -> _Counts:
    counts = {}
    groups = [(table.by, group.name) if table.by else None for group in table.groups]
    for line in table.characteristics:
        for group, cell in (*zip(groups, line.cells, strict=True), (None, line.total)):
            if cell is not None and cell.count is not None and not cell.rounded:
                counts[_Place(line.column, line.kind, line.value, group)] = cell.count
    return counts


def _model_counts(model: RegressionResult) -> _Counts:
    """Return the exact numbers of rows, and of those with and without an event: in all, and for each value."""
    lines: list[tuple[str, str, str | None, int | None, int | None]] = [
        (model.outcome, "Outcome", None, model.rows, model.events)
    ]
    for term in model.terms:
        if term.column and term.value and not term.counts_rounded:
            events = (term.events, term.reference_events)
            if model.event_sum not in (None, model.events):  # A row can have several events.
                events = (None, None)
            lines.append((term.column, "Value", term.value, term.rows, events[0]))
            lines.append((term.column, "Value", term.reference, term.reference_rows, events[1]))

    counts = {}
    for column, kind, value, rows, with_event in lines:
        if rows is None:
            continue
        counts[_Place(column, kind, value, None)] = rows
        if with_event is not None:
            counts[_Place(column, kind, value, (model.outcome, True))] = with_event
            counts[_Place(column, kind, value, (model.outcome, False))] = rows - with_event
    return counts
