"""Finds the results that together reveal a small count. Pure.

Each result hides its own small counts. But the table of all patients minus that of the women is the table of the men,
a model of all sites minus one without a site has that site's events, and a model can show a count that a table rounds.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import NamedTuple

from metisfl.api.analyses import (
    AnalysisResult,
    BuiltInResult,
    Cell,
    RegressionResult,
    SubgroupEffect,
    TableResult,
    Term,
)
from metisfl.disclosure.counts import rounded_count
from metisfl_analyses.built_in import listed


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


type _Counts = dict[_Place, int]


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
    yield from _revealed_outcomes(tables, models)
    yield from _between_tables_and_subgroups(tables, models, counts)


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
            if whole.outcome != part.outcome or not criteria(whole) < criteria(part):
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


def _revealed_outcomes(
    tables: Mapping[str, TableResult], models: Mapping[str, RegressionResult]
) -> Iterator[SmallDifference]:
    """Yield each table that rounds counts of an outcome which a model, or one of its subgroups, shows exactly.

    A table rounds them if a few outcomes are missing. The rows are taken to be the same if all shared counts agree.
    """
    for name, table in tables.items():
        cells = {place: cell for place, cell in _table_cells(table) if cell.count is not None or cell.count_most}
        revealing = {}
        for other, model in models.items():
            for counts in _outcome_counts(model):
                shared = [(cells[place], count) for place, count in counts.items() if place in cells]
                agree = all(_allows(cell, count) for cell, count in shared)
                if agree and any(cell.rounded for cell, _ in shared):
                    revealing[other] = model.outcome
        if revealing:
            message = (
                f"the table '{name}' hides or rounds cells of {_once([*revealing.values()])}, but they follow from the "
                f"rows and events in {listed([*revealing])}; publish the table without these columns, or set "
                "table.analysedRows to Complete"
            )
            yield SmallDifference(name, [*revealing], message)


def _between_tables_and_subgroups(
    tables: Mapping[str, TableResult], models: Mapping[str, RegressionResult], counts: Mapping[str, _Counts]
) -> Iterator[SmallDifference]:
    """Yield each model whose subgroups have a few rows less than the same cells of a table that has all its rows."""
    for name, model in models.items():
        cells = _subgroup_rows(model)
        wholes = [
            other
            for other, table in tables.items()
            if criteria(table) <= criteria(model)
            and _columns_with_small(_differences(counts[other], cells), model.min_count)
        ]
        if wholes:
            message = (
                f"subtracting the rows of the subgroups of '{name}' from the cells of {listed(wholes, 'or')} gives a "
                f"count below {model.min_count}; publish '{name}' without its counts"
            )
            yield SmallDifference(name, wholes, message)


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


def criteria(result: BuiltInResult) -> set[str]:
    """Return the parts of `where` that have excluded rows from a result."""
    return {criterion for exclusion in result.excluded for criterion in exclusion.criteria}


def _allows(cell: Cell, count: int) -> bool:
    """Return whether a cell that is not hidden can have this count."""
    if cell.count_least is not None and cell.count_most is not None:
        return cell.count_least <= count <= cell.count_most
    return cell.count == (rounded_count(count) if cell.rounded else count)


def _is_withheld(cell: Cell) -> bool:
    return cell.count is None or cell.rounded


def _table_cells(table: TableResult) -> Iterator[tuple[_Place, Cell]]:
    groups = [(table.by, group.name) if table.by else None for group in table.groups]
    for line in table.characteristics:
        for group, cell in (*zip(groups, line.cells, strict=True), (None, line.total)):
            if cell is not None:
                yield _Place(line.column, line.kind, line.value, group), cell


def _table_counts(table: TableResult) -> _Counts:
    return {place: cell.count for place, cell in _table_cells(table) if cell.count is not None and not cell.rounded}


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


class _Group(NamedTuple):
    """The exact counts of a model for one value of a category, or for all rows if `value` is None."""

    value: tuple[str, str] | None
    rows: int | None
    events: int | None


def _compared_groups(term: Term, counted: Term | SubgroupEffect) -> list[_Group]:
    """Return the two groups that a term compares. `counted` is the term itself, or its effect in a subgroup."""
    if counted.counts_rounded or not (term.column and term.value and term.reference):
        return []
    return [
        _Group((term.column, term.value), counted.rows, counted.events),
        _Group((term.column, term.reference), counted.reference_rows, counted.reference_events),
    ]


def _groups_by_subgroup(model: RegressionResult) -> dict[tuple[str, str], list[_Group]]:
    """Return the compared groups within each subgroup, by the subgroup's column and value."""
    terms = {term.name: term for term in model.terms}
    groups: dict[tuple[str, str], list[_Group]] = {}
    for effect in model.subgroups or ():
        groups.setdefault((effect.by, effect.subgroup), []).extend(_compared_groups(terms[effect.term], effect))
    return groups


def _subgroup_rows(model: RegressionResult) -> _Counts:
    """Return the rows of the compared groups within the subgroups, as a table by either column has them."""
    counts = {}
    for subgroup, groups in _groups_by_subgroup(model).items():
        for value, rows, _ in groups:
            if value is not None and rows is not None:
                counts[_Place(subgroup[0], "Value", subgroup[1], value)] = rows
                counts[_Place(value[0], "Value", value[1], subgroup)] = rows
    return counts


def _outcome_counts(model: RegressionResult) -> Iterator[_Counts]:
    """Yield the counts that a table of the outcome has for a model's rows, and then for those of each subgroup."""
    whole = [_Group(None, model.rows, model.events)]
    for term in model.terms:
        whole += _compared_groups(term, term)
    for groups in (whole, *_groups_by_subgroup(model).values()):
        counts = {}
        for value, rows, events in groups:
            if rows is None:
                continue
            counts[_Place(model.outcome, "Number", None, value)] = rows
            if events is not None:
                counts[_Place(model.outcome, "Value", model.event_value, value)] = events
                counts[_Place(model.outcome, "Value", model.event_reference, value)] = rows - events
        yield counts
