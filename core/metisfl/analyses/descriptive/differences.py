"""Finds the pairs of tables whose difference reveals a small count. Pure.

Each table hides its own small counts. But the table of all patients minus that of the women is the table of the men.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import NamedTuple

from metisfl.analyses.built_in import listed
from metisfl.api.analyses import AnalysisResult, TableResult

REASON = "SmallDifference"


@dataclass(frozen=True)
class SmallDifference:
    """Two analyses, in the order of the study. It holds no count, so that it can be shown to anybody."""

    earlier: str
    later: str
    columns: list[str]
    min_count: int

    @property
    def message(self) -> str:
        return (
            f"subtracting the tables '{self.earlier}' and '{self.later}' gives a count below {self.min_count} for "
            f"{listed(self.columns)}; if one table's patients are among the other's, publish only one of them"
        )


class _Place(NamedTuple):
    """A cell of a table. `group` is the column `by` with one of its values, or None for all rows."""

    column: str
    kind: str
    value: str | None
    group: tuple[str, str] | None


def small_differences(results: Mapping[str, AnalysisResult]) -> Iterator[SmallDifference]:
    """Yield each pair of tables that have exact counts in the same cell, and whose difference there is small."""
    tables = {
        name: result
        for name, result in results.items()
        if isinstance(result, TableResult) and not result.has_only_rounded_counts
    }
    counts = {name: _exact_counts(table) for name, table in tables.items()}
    for earlier, later in combinations(tables, 2):
        min_count = max(tables[earlier].min_count, tables[later].min_count)
        differences = {
            place: count - counts[later][place] for place, count in counts[earlier].items() if place in counts[later]
        }
        small = [place for place, difference in differences.items() if 0 < abs(difference) < min_count]
        if small and not _have_other_rows(list(differences.values()), min_count):
            yield SmallDifference(earlier, later, list(dict.fromkeys(place.column for place in small)), min_count)


def _have_other_rows(differences: list[int], min_count: int) -> bool:
    """Return whether each table has at least `min_count` rows that the other lacks, as those of men and women do.

    A difference of such tables is not the count of any patients.
    """
    return max(differences) >= min_count and min(differences) <= -min_count


def _exact_counts(table: TableResult) -> dict[_Place, int]:
    counts = {}
    groups = [(table.by, group.name) if table.by else None for group in table.groups]
    for line in table.characteristics:
        for group, cell in (*zip(groups, line.cells, strict=True), (None, line.total)):
            if cell is not None and cell.count is not None and not cell.rounded:
                counts[_Place(line.column, line.kind, line.value, group)] = cell.count
    return counts
