"""Builds the team's baseline table, and hides the cells that would show a few persons or sites.

A row with a hidden cell has no standardised difference, and its total is a range or hidden. If a numeric column has a
small number of missing values, its mean and deviation are rounded. If a whole group is hidden, the number of rows is
approximate (`roundedRows`), and the totals are omitted.
"""

from collections.abc import Iterator, Mapping

import numpy as np

from metisfl.api.analyses import Cell, Characteristic, Group, Problem, ProblemReason, TableResult
from metisfl.disclosure.counts import hidden_parts
from metisfl.extensions.analysis import Arrays, Question
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import (
    BuiltIn,
    Counts,
    DisclosureRules,
    Floats,
    listed,
    rounded,
)
from metisfl_analyses.descriptive import quartiles
from metisfl_analyses.descriptive.across_groups import standardised_difference, total_of
from metisfl_analyses.descriptive.admit import FEW_ROWS, FEW_SITES, SHOWN
from metisfl_analyses.descriptive.fit import CellMoments, Mask, TableSums, parts_of
from metisfl_analyses.descriptive.ranges import with_ranges


class DescriptiveResultBuilder(DisclosureRules):
    def __init__(self, analysis: BuiltIn, sums: TableSums) -> None:
        super().__init__(analysis)
        self.sums = sums

    def result(self, question: Question, totals: Arrays, found: CellMoments) -> TableResult:
        """Build the table from the totals and the moments, hiding the cells that would reveal a few rows or sites."""
        sizes = totals["sizes"]
        counts = self.sums.counts_by_column(totals)
        moments = zip(found.wanted, found.means, found.deviations, strict=True)
        at_few_sites = self.sums.by_column(question["few"])
        left_out = self.analysis.small(sizes) | question["few_groups"]
        lines: list[Characteristic] = []
        for column in self.analysis.variables:
            if column.is_number:
                wanted, means, deviations = next(moments)
                lines += self._numeric_lines(
                    column,
                    counts[column.name],
                    few=at_few_sites[column.name],
                    left_out=left_out,
                    wanted=wanted,
                    means=means,
                    deviations=deviations,
                )
            else:
                lines += self._category_lines(column, counts[column.name], at_few_sites[column.name], left_out)

        # The total would show the size of a group that is left out.
        rows = None if left_out.any() else int(sizes.sum())
        groups = []
        for name, size, is_left_out in zip(self.analysis.groups, sizes, left_out, strict=True):
            groups.append(Group(name=name, rows=None if is_left_out else int(size)))
        lines = [self._with_statistics(line, groups, question) for line in lines]
        problems = [*self._problems(question, sizes, counts, lines), *self._quartile_problems(question, groups, lines)]
        return TableResult(
            **self.analysis.summary(rows, totals, problems),
            rounded_rows=self.analysis.rounded_total(sizes, question["few_groups"]),
            by=self.spec.by,
            groups=groups,
            characteristics=lines,
        )

    def with_count_ranges(self, result: TableResult, question: Question, totals: Arrays) -> TableResult:
        """Return the table with ranges in place of the large counts that were hidden only to protect a small one.

        `with_ranges` is only told which cells these are. A group that hides the count of a few sites gets no range.
        """
        counts = self.sums.counts_by_column(totals)
        few = self.sums.by_column(question["few"])
        lines = []
        for line in result.characteristics:
            column = self.analysis.declared[line.column]
            parts = parts_of(column, counts[column.name])  # The missing values come last.
            part = {"Number": 0, "Missing": -1}.get(line.kind)
            if part is None:
                part = (column.values or []).index(line.value or "")
            protects_sites = (few[column.name] & ~self.analysis.small(parts[:, :-1])).any(axis=1)
            cells = list(line.cells)
            for group in np.flatnonzero((parts[:, part] >= self.min_count) & ~protects_sites):
                if cells[group].count is None and result.groups[group].rows:
                    cells[group] = cells[group].model_copy(update={"count_least": self.min_count})
            lines.append(line.model_copy(update={"cells": cells}))
        return with_ranges(result.model_copy(update={"characteristics": lines}))

    def _with_statistics(self, line: Characteristic, groups: list[Group], question: Question) -> Characteristic:
        """Return the line with its total, its standardised difference, and its quartiles."""
        cells = [*line.cells, total_of(line, groups)]
        ranked = [column.name for column in self.sums.ranked]
        has_median = line.kind == "Number" and line.column in ranked
        if has_median:
            cells_and_quartiles = zip(cells, question["quartiles"][ranked.index(line.column)], strict=True)
            cells = [
                cell.model_copy(update=quartiles.fields(cell_quartiles)) for cell, cell_quartiles in cells_and_quartiles
            ]
        *group_cells, total = cells
        line_with_cells = line.model_copy(update={"cells": group_cells, "has_median": has_median})
        if len(groups) < 2:
            return line_with_cells
        difference = standardised_difference(line, groups)
        return line_with_cells.model_copy(update={"total": total, "standardised_difference": difference})

    def _numeric_lines(
        self,
        column: ColumnSpec,
        counts: Counts,
        few: Mask,
        left_out: Mask,
        wanted: Mask,
        means: Floats,
        deviations: Floats,
    ) -> Iterator[Characteristic]:
        """Yield the table's line for a numeric column, and a line for its missing values if it has any.

        If a cell's count is hidden, its mean and standard deviation are rounded.
        """
        parts = parts_of(column, counts)
        cells_by_group = map(self._cells, parts, few, left_out, strict=True)
        present, missing = zip(*cells_by_group, strict=True)

        cells = []
        for index, cell in enumerate(present):
            mean = float(means[index])
            deviation = float(deviations[index])
            if not wanted[index]:
                cells.append(Cell(count=cell.count))
            elif cell.count is None:
                # Round the moments, because values are often multiples of a unit, and the exact mean would then reveal
                # the hidden count. `ranges` infers this rounding step from the cell.
                has_only_codes = counts[index, -2] == 0
                unit = max(2 * deviation, 1.0 if has_only_codes else 0.0)
                step = 2 * unit / int(parts[index].sum())
                cells.append(Cell(mean=rounded(mean, step), deviation=rounded(deviation, step), rounded=True))
            else:
                cells.append(Cell(count=cell.count, mean=mean, deviation=deviation if cell.count > 1 else None))
        yield Characteristic(column=column.name, kind="Number", cells=cells)
        yield from _missing_line(column, missing)

    def _category_lines(
        self, column: ColumnSpec, counts: Counts, few: Mask, left_out: Mask
    ) -> Iterator[Characteristic]:
        """Yield a line for each value of a category, and a line for its missing values if it has any."""
        cells_by_group = map(self._cells, counts, few, left_out, strict=True)
        *lines, missing = zip(*cells_by_group, strict=True)
        for value, cells in zip(column.values or (), lines, strict=True):
            yield Characteristic(column=column.name, kind="Value", value=value, cells=list(cells))
        yield from _missing_line(column, missing)

    def _cells(self, counts: Counts, few: Mask, is_left_out: bool) -> list[Cell]:
        """Return the cells for one column's counts in one group, hiding those that may not be shown.

        `few` marks the values that too few sites have.
        """
        if is_left_out:
            return [Cell()] * len(counts)
        size = int(counts.sum())
        # Other columns, such as the parts of the same date, can show the same number of missing values, so it is last.
        hidden = hidden_parts(counts, self.min_count, np.append(few, False))
        cells = []
        for count, is_hidden in zip(counts, hidden, strict=True):
            if is_hidden:
                cells.append(Cell())
            else:
                cells.append(Cell(count=int(count), percent=100 * count / size if size else None))
        return cells

    def _problems(
        self, question: Question, sizes: Counts, counts: Mapping[str, Counts], lines: list[Characteristic]
    ) -> Iterator[Problem]:
        """Yield the problems that explain why groups, cells or means of the table are hidden or rounded."""
        yield from self._group_problems(question, sizes)
        limit = self.min_count
        is_shown_group = ~(self.analysis.small(sizes) | question["few_groups"])
        verdicts = dict(zip((column.name for column in self.sums.numbers), question["verdicts"], strict=True))

        # Blame too few sites only for cells whose count is not small, because a small count is hidden anyway.
        hidden_for_sites = {}
        for column, at_few_sites in zip(
            self.analysis.variables, self.sums.by_column(question["few"]).values(), strict=True
        ):
            is_small = self.analysis.small(parts_of(column, counts[column.name])[:, :-1])
            hides_count = (at_few_sites & ~is_small).any(axis=1)
            hides_mean = (verdicts.get(column.name, SHOWN) == FEW_SITES) & ~at_few_sites.any(axis=1)
            hidden_for_sites[column.name] = hides_count | hides_mean
        names = [name for name, groups in hidden_for_sites.items() if groups[is_shown_group].any()]
        if names:
            yield self.analysis.few_sites(question, f"some cells of {listed(names)} are hidden", "these values", names)

        names = [
            name for name, group_verdicts in verdicts.items() if (group_verdicts[is_shown_group] == FEW_ROWS).any()
        ]
        if names:
            message = (
                f"some means of {listed(names)} are hidden: fewer than {limit} rows make up nearly all the variance, "
                "or have one of at most three values; correct extreme values, or declare a category"
            )
            yield Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=names)

        # Small counts are the cause for all other incomplete cells.
        explained = {
            name: groups | (verdicts.get(name, SHOWN) == FEW_ROWS) for name, groups in hidden_for_sites.items()
        }
        incomplete_columns = (
            line.column
            for line in lines
            for cell, is_unexplained in zip(line.cells, is_shown_group & ~explained[line.column], strict=True)
            if is_unexplained and _is_incomplete(line, cell)
        )
        if names := list(dict.fromkeys(incomplete_columns)):
            message = f"some cells of {listed(names)} are hidden or rounded, as they would show a count below {limit}"
            yield Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)

    def _group_problems(self, question: Question, sizes: Counts) -> Iterator[Problem]:
        """Yield the problems that explain why whole groups are hidden."""
        is_small = self.analysis.small(sizes)
        if sizes.sum() < self.min_count:
            yield self.analysis.too_few_rows()
        elif names := self.analysis.group_names(is_small):
            message = f"nothing is shown of {listed(names)}: fewer than {self.min_count} rows"
            yield Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)
        if names := self.analysis.group_names(question["few_groups"] & ~is_small):
            withheld = f"nothing is shown of {listed(names)}"
            yield self.analysis.few_sites(question, withheld, "rows in such a group", names)

    def _quartile_problems(
        self, question: Question, groups: list[Group], lines: list[Characteristic]
    ) -> Iterator[Problem]:
        """Yield the problems that explain why medians or quartiles are hidden or coarsely rounded."""
        hidden_for_sites = [
            column.name
            for column, is_at_few_sites in zip(self.sums.ranked, question.get("ranks_of_few", ()), strict=True)
            if is_at_few_sites
        ]
        if hidden_for_sites:
            yield self.analysis.few_sites(
                question, f"some medians of {listed(hidden_for_sites)} are hidden", "varying values", hidden_for_sites
            )

        if self.sums.ranked:
            skewed = question["skewed"] & ~np.isnan(question["quartiles"]).any(axis=-1)
            names = [column.name for column, groups in zip(self.sums.ranked, skewed, strict=True) if groups.any()]
            if names:
                message = (
                    f"the quartiles of {listed(names)} lie on very different scales, so the small ones are rounded "
                    "coarsely, or to 0; take logarithms"
                )
                yield Problem(reason=ProblemReason.COARSE_BINS, message=message, terms=names)
        incomplete = (
            line.column
            for line in lines
            if line.has_median and line.column not in hidden_for_sites
            for cell, group in zip(line.cells, groups, strict=True)
            if group.rows and cell.count != 0 and None in (cell.lower_quartile, cell.median, cell.upper_quartile)
        )
        if names := list(dict.fromkeys(incomplete)):
            message = (
                f"some medians or quartiles of {listed(names)} are hidden: they would show the values of fewer than "
                f"{self.min_count} rows"
            )
            yield Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)


def _is_incomplete(line: Characteristic, cell: Cell) -> bool:
    """Return whether a cell lacks its count, or has numeric values but no mean."""
    if cell.count is None:
        return True
    return line.kind == "Number" and cell.count != 0 and cell.mean is None


def _missing_line(column: ColumnSpec, cells: tuple[Cell, ...]) -> Iterator[Characteristic]:
    """Yield the line for a column's missing values, unless all its cells show a count of 0."""
    if any(cell.count != 0 for cell in cells):
        yield Characteristic(column=column.name, kind="Missing", cells=list(cells))
