"""Baseline characteristics by group: counts and percentages of categories, means and deviations of numbers.

The first sum has only counts. The second adds the moments of the cells that may be shown, so not even the controller
gets those of a few rows. A third is taken around the means if a deviation is too small beside its mean for float64.
If a site's values could be part of a number that a few rows or sites make up, histograms decide before the last sum.
The search for `quartiles` follows the first sum.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import TypeAlias

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.analyses import quartiles
from metisfl.analyses.across_groups import standardised_difference, total_of
from metisfl.analyses.built_in import (
    CODES,
    MIN_SITES,
    BuiltIn,
    Counts,
    Floats,
    counts_sites,
    listed,
    power_sums,
    presence,
    rounded,
    variation,
)
from metisfl.analyses.interface import Arrays, Question, Rows, refuse_small
from metisfl.api.analyses import Cell, Characteristic, Group, Problem, ProblemReason, TableResult
from metisfl.disclosure import values as rules
from metisfl.disclosure.counts import hidden_parts
from metisfl.disclosure.sites import varies
from metisfl.spec.table import ColumnSpec

_Mask: TypeAlias = NDArray[np.bool_]

_HISTOGRAMS = 1200
"""So many fit into an answer."""

_SHOWN, _FEW_ROWS, _FEW_SITES = range(3)
"""What a question's `verdicts` say of each number in each group."""


class Table(BuiltIn):
    """The counts of a column have the shape (groups, values + 1), with the missing values last. The values of a number
    are its CODES and "any other"."""

    @property
    def required(self) -> list[str]:
        return [] if self.spec.by is None else [self.spec.by]

    @cached_property
    def numbers(self) -> list[ColumnSpec]:
        return [column for column in self.variables if column.is_number]

    @cached_property
    def ranked(self) -> list[ColumnSpec]:
        """The numbers that get quartiles."""
        return [column for column in self.numbers if column.name in (self.spec.medians or ())]

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if not self.masked:
            group = self.group_of(rows)
            refuse_small(np.bincount(group), min_count, f"rows in a group of '{self.spec.by}'")
            for column in self.numbers:
                present = ~np.isnan(self.values(rows, column.name))
                refuse_small(np.bincount(group[present]), min_count, f"values of '{column.name}' in a group")

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        group, groups = self.group_of(rows), len(self.groups)
        if "counts" not in rows.cache:
            rows.cache["counts"] = {
                "sizes": np.bincount(group, minlength=groups),
                "left_out": self.left_out(rows),
                **{f"counts{i}": self._count(rows, column, group) for i, column in enumerate(self.variables)},
            }
        if "searched" in question:
            return {**rows.cache["counts"], **self._fine_histograms(rows, question)}
        if "wanted" not in question:
            return {**rows.cache["counts"], **(self._survey(rows, question) if MIN_SITES in question else {})}
        if "scales" in question:
            return self._histograms(rows, question)
        shape = (len(self.numbers), groups)
        wanted, centres = question.checked("wanted", shape, 0, 1) != 0, question.checked("centres", shape, -1e21, 1e21)
        moments = np.zeros((2, *shape))
        for index, column in enumerate(self.numbers):
            values = np.nan_to_num(self.values(rows, column.name) - centres[index][group])
            moments[:, index] = [np.bincount(group, each, groups) for each in (values, values * values)]
        return {**rows.cache["counts"], "moments": moments * wanted}

    def step(self, question: Question, totals: Arrays) -> Question | TableResult:
        if "scales" in question:
            return self._judge(question, totals)
        sizes, counts = totals["sizes"], {each.name: totals[f"counts{i}"] for i, each in enumerate(self.variables)}
        shape = (len(self.numbers), len(sizes))
        wanted = np.array([self._may_describe(counts[each.name]) for each in self.numbers], np.bool_).reshape(shape)
        if "verdicts" not in question:
            question = question.replace(**self._surveyed(question, totals))
        if self.ranked and "quartiles" not in question:
            question = self._search(question, totals, counts)
            if "quartiles" not in question:
                return question
        wanted &= question["verdicts"] == _SHOWN
        if wanted.any() and "wanted" not in question:
            return question.replace(wanted=wanted, centres=np.zeros(shape))
        present = np.array([counts[each.name][:, :-1].sum(axis=1) for each in self.numbers]).reshape(shape)
        sums, squares = totals.get("moments", np.zeros((2, *shape)))
        shifts = sums / np.maximum(present, 1)
        means, spread = question.get("centres", 0) + shifts, np.maximum(squares - sums * shifts, 0)
        if (is_lost := spread < 1e-5 * squares).any() and "centred" not in question:
            # Sites see the centres, so they have too few digits to show a hidden count.
            step = 2.0 ** np.ceil(np.log2(np.sqrt(spread / np.maximum(present, 1)) + 1e-7 * np.abs(means) + 1e-300))
            return question.replace(centres=np.round(means / step) * step * is_lost, centred=1)
        deviations = np.sqrt(spread / np.maximum(present - 1, 1))
        if (suspects := question["suspects"] & wanted & (deviations > 1e-15 * np.abs(means))).any():
            scales = 2.0 ** np.round(np.log2(np.where(suspects, deviations, 1)))
            return question.replace(
                suspects=suspects, scales=scales, origins=np.round(means / scales) * scales * suspects
            )
        moments, few = zip(wanted, means, deviations, strict=True), self._by_column(question["few"])
        left_out = self.small(sizes) | question["few_groups"]
        lines: list[Characteristic] = []
        for column in self.variables:
            if column.is_number:
                lines += self._number(column, counts[column.name], few[column.name], left_out, *next(moments))
            else:
                lines += self._category(column, counts[column.name], few[column.name], left_out)
        # The total would show the size of a group that is left out.
        rows = None if left_out.any() else int(sizes.sum())
        groups = [
            Group(name=name, rows=None if is_left_out else int(size))
            for name, size, is_left_out in zip(self.groups, sizes, left_out, strict=True)
        ]
        lines = [self._completed(line, groups, question) for line in lines]
        problems = [*self._problems(question, sizes, counts, lines), *self._quartile_problems(question, groups, lines)]
        return TableResult(
            **self.summary(rows, totals, problems),
            by=self.spec.by,
            groups=groups,
            characteristics=lines,
        )

    def _completed(self, line: Characteristic, groups: list[Group], question: Question) -> Characteristic:
        """With its total, its standardised difference, and its quartiles."""
        cells, names = [*line.cells, total_of(line, groups)], [each.name for each in self.ranked]
        if has_median := line.kind == "Number" and line.column in names:
            found = zip(cells, question["quartiles"][names.index(line.column)], strict=True)
            cells = [cell.model_copy(update=quartiles.fields(each)) for cell, each in found]
        added = {"total": cells[-1], "standardised_difference": standardised_difference(line, groups)}
        return line.model_copy(update={"cells": cells[:-1], "has_median": has_median, **(added if groups[1:] else {})})

    def _fine_histograms(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Of each ranked number in each group, and in all groups together."""
        shape = (len(self.ranked), len(self.groups) + 1)
        searched, grids = question.checked("searched", shape, 0, 1), question.checked("grids", (*shape, 2), -1e22, 1e22)
        cells = np.zeros((*shape, quartiles.CELLS), np.int64)
        varying = np.zeros(shape, np.bool_)
        for number, column in enumerate(self.ranked):
            by_group = self._by_group(rows, column)
            for group, values in enumerate([*by_group, np.concatenate(by_group)]):
                if searched[number, group]:
                    cells[number, group] = quartiles.histogram(values, grids[number, group])
                    varying[number, group] = varies(values)
        return {"cells": cells, **variation(question, cells, varying)}

    def _search(self, question: Question, totals: Arrays, counts: Mapping[str, Counts]) -> Question:
        """The next question of the search. At its end, the question has `quartiles`, with NaN for withheld ones."""
        present, missing = np.array([_parts(each, counts[each.name]) for each in self.ranked]).transpose(2, 0, 1)
        if "searched" not in question:
            few = np.array([self._by_column(question["few"])[each.name][:, 0] for each in self.ranked])
            searched = _with_total((present >= self.table.min_count) & ~few & ~question["few_groups"], present)
            return question.replace(searched=searched, grids=np.zeros((*searched.shape, 2)))
        searched, cells, grids = question["searched"], totals["cells"], question["grids"].copy()
        if "skewed" not in question:
            question = question.replace(skewed=searched & np.apply_along_axis(quartiles.differ_in_scale, -1, cells))
        for place in map(tuple, np.argwhere(searched)):
            grids[place] = quartiles.finer(cells[place], grids[place])
        if (grids != question["grids"]).any():
            return question.replace(grids=grids)
        of_few = searched & self.varies_at_few_sites(question, totals)
        has_count = _with_total(~self.small(missing), np.ones_like(present))
        shown = _with_total((searched & ~of_few)[:, :-1], present) & ~of_few
        found = np.full((*shown.shape, 4), np.nan)
        for place in map(tuple, np.argwhere(shown)):
            found[place] = quartiles.of(cells[place], grids[place], self.table.min_count, shows_count=has_count[place])
        kept = {name: each for name, each in question.items() if name not in ("searched", "grids")}
        return Question(**kept, quartiles=found, ranks_of_few=of_few.any(axis=1))

    def _survey(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Which cells the site adds to, and which of its numbers are suspect."""
        counts, min_count = rows.cache["counts"], self.table.min_count
        parts = [_parts(column, counts[f"counts{i}"])[:, :-1] for i, column in enumerate(self.variables)]
        suspects = [
            rules.is_suspect(values, min_count, counts_sites=counts_sites(question))
            for column in self.numbers
            for values in self._by_group(rows, column)
        ]
        return {
            **presence(question, groups=counts["sizes"], cells=np.hstack([np.zeros((len(self.groups), 0)), *parts])),
            "suspects": np.array(suspects, np.bool_).reshape(len(self.numbers), len(self.groups)),
        }

    def _surveyed(self, question: Question, totals: Arrays) -> dict[str, ArrayLike]:
        """What the later questions keep of the first total. `few`: the cells of too few sites."""
        shape, width = (len(self.numbers), len(self.groups)), sum(len(each.values or "1") for each in self.variables)
        few = np.broadcast_to(self.of_few_sites(question, totals, "cells"), (len(self.groups), width))
        of_numbers = np.array([self._by_column(few)[each.name][:, 0] for each in self.numbers]).reshape(shape)
        has_rules = self.table.min_count > 1 or question.get(MIN_SITES, 1) > 1
        return {
            "few": few,
            "few_groups": np.broadcast_to(self.of_few_sites(question, totals, "groups"), len(self.groups)),
            "verdicts": np.where(of_numbers, _FEW_SITES, _SHOWN).astype(np.int8),
            "suspects": (totals.get("suspects", np.zeros(shape)) > 0) & has_rules,
        }

    def _histograms(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Of the first suspects."""
        shape = (len(self.numbers), len(self.groups))
        origins, scales = (
            question.checked("origins", shape, -1e21, 1e21),
            question.checked("scales", shape, 1e-40, 1e21),
        )
        chosen = np.argwhere(question.checked("suspects", shape, 0, 1))[:_HISTOGRAMS]
        cells, powers = np.zeros((len(chosen), rules.CELLS), np.int64), np.zeros((len(chosen), 2))
        varying = np.zeros(len(chosen), np.bool_)
        for number in np.unique(chosen[:, 0]):
            by_group = self._by_group(rows, self.numbers[number])
            for index in np.flatnonzero(chosen[:, 0] == number):
                place = tuple(chosen[index])
                values = (by_group[place[1]] - origins[place]) / scales[place]
                cells[index], powers[index] = rules.histogram(values), power_sums(values)
                varying[index] = varies(values)
        sites = variation(question, cells, varying) | presence(question, values=cells)
        return {"cells": cells, "powers": powers, **sites}

    def _judge(self, question: Question, totals: Arrays) -> Question:
        suspects, verdicts = question["suspects"].copy(), question["verdicts"].copy()
        few = np.broadcast_to(self.varies_at_few_sites(question, totals), len(totals["cells"]))
        few_by_value = np.broadcast_to(self.of_few_sites(question, totals, "values"), totals["cells"].shape)
        for index, place in enumerate(map(tuple, np.argwhere(suspects)[:_HISTOGRAMS])):
            cells, suspects[place] = totals["cells"][index], False
            if rules.shows_few_rows(
                cells, rules.squares_of(cells.sum(), totals["powers"][index]), self.table.min_count
            ):
                verdicts[place] = _FEW_ROWS
            elif few[index] or (rules.is_solvable(cells) and few_by_value[index].any()):
                verdicts[place] = _FEW_SITES
        kept = {name: each for name, each in question.items() if suspects.any() or name not in ("scales", "origins")}
        return Question(**kept).replace(suspects=suspects, verdicts=verdicts)

    def _by_group(self, rows: Rows, column: ColumnSpec) -> list[Floats]:
        """The values that are not missing."""
        values = self.values(rows, column.name)
        present = ~np.isnan(values)
        group = self.group_of(rows)[present]
        ends = np.bincount(group, minlength=len(self.groups)).cumsum()
        return np.split(values[present][group.argsort(kind="stable")], ends[:-1])

    def _by_column(self, cells: NDArray[np.bool_]) -> dict[str, NDArray[np.bool_]]:
        ends = np.cumsum([len(each.values or "1") for each in self.variables], dtype=np.intp)
        return dict(zip((each.name for each in self.variables), np.split(cells, ends, axis=1), strict=False))

    def _count(self, rows: Rows, column: ColumnSpec, group: NDArray[np.intp]) -> Counts:
        values, width = self.values(rows, column.name), len(column.values or (*CODES, "other")) + 1
        levels = np.where(np.isin(values, CODES), values, len(CODES)) if column.is_number else values
        cells = group * width + np.where(np.isnan(values), width - 1, levels).astype(np.intp)
        return np.bincount(cells, minlength=len(self.groups) * width).reshape(-1, width)

    def _may_describe(self, counts: Counts) -> NDArray[np.bool_]:
        """The groups whose mean and deviation show no small count. If there are only CODES, they show all of theirs."""
        codes, others, present = counts[:, :-2], counts[:, -2:-1], counts[:, :-1].sum(axis=1, keepdims=True)
        is_revealing = self.small(present - codes) | (self.small(codes) & (others == 0))
        return np.asarray((present[:, 0] >= self.table.min_count) & ~is_revealing.any(axis=1))

    def _number(
        self,
        column: ColumnSpec,
        counts: Counts,
        few: _Mask,
        left_out: _Mask,
        wanted: _Mask,
        means: Floats,
        deviations: Floats,
    ) -> Iterator[Characteristic]:
        parts = _parts(column, counts)
        present, missing = zip(*map(self._cells, parts, few, left_out), strict=True)
        cells = []
        for index, cell in enumerate(present):
            mean, deviation = float(means[index]), float(deviations[index])
            if not wanted[index]:
                cells.append(Cell(count=cell.count))
            elif cell.count is None:
                # Values are often multiples of a unit, and then the exact mean fits only the true count.
                unit = max(2 * deviation, 1.0 if counts[index, -2] == 0 else 0.0)
                step = 2 * unit / int(parts[index].sum())
                cells.append(Cell(mean=rounded(mean, step), deviation=rounded(deviation, step), rounded=True))
            else:
                cells.append(Cell(count=cell.count, mean=mean, deviation=deviation if cell.count > 1 else None))
        yield Characteristic(column=column.name, kind="Number", cells=cells)
        yield from _missing(column, missing)

    def _category(self, column: ColumnSpec, counts: Counts, few: _Mask, left_out: _Mask) -> Iterator[Characteristic]:
        *lines, missing = zip(*map(self._cells, counts, few, left_out), strict=True)
        for value, cells in zip(column.values or (), lines, strict=True):
            yield Characteristic(column=column.name, kind="Value", value=value, cells=list(cells))
        yield from _missing(column, missing)

    def _cells(self, counts: Counts, few: _Mask, is_left_out: bool) -> list[Cell]:
        """The parts of one group, whose size is shown. `few`: the values that too few sites have."""
        if is_left_out:
            return [Cell()] * len(counts)
        size, hidden = int(counts.sum()), hidden_parts(counts, self.table.min_count, np.append(few, False))
        return [
            Cell() if is_hidden else Cell(count=int(count), percent=100 * count / size if size else None)
            for count, is_hidden in zip(counts, hidden, strict=True)
        ]

    def _problems(
        self, question: Question, sizes: Counts, counts: Mapping[str, Counts], lines: list[Characteristic]
    ) -> Iterator[Problem]:
        limit, is_small = self.table.min_count, self.small(sizes)
        if sizes.sum() < limit:
            yield self.too_few_rows()
        elif names := [self.groups[index] for index in np.flatnonzero(is_small)]:
            message = f"nothing is shown of {listed(names)}: fewer than {limit} rows"
            yield Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)
        if names := [self.groups[index] for index in np.flatnonzero(question["few_groups"] & ~is_small)]:
            yield self.few_sites(question, f"nothing is shown of {listed(names)}", "rows in such a group", names)
        shown = ~(is_small | question["few_groups"])
        verdicts = dict(zip((each.name for each in self.numbers), question["verdicts"], strict=True))
        # A small count is hidden anyway, and that is the reason given.
        of_sites = {
            each.name: (few & ~self.small(_parts(each, counts[each.name])[:, :-1])).any(axis=1)
            | (verdicts.get(each.name, _SHOWN) == _FEW_SITES) & ~few.any(axis=1)
            for each, few in zip(self.variables, self._by_column(question["few"]).values(), strict=True)
        }
        if names := [name for name, groups in of_sites.items() if groups[shown].any()]:
            yield self.few_sites(question, f"some cells of {listed(names)} are hidden", "these values", names)
        if names := [name for name, each in verdicts.items() if (each[shown] == _FEW_ROWS).any()]:
            message = (
                f"some means of {listed(names)} are hidden: fewer than {limit} rows make up nearly all the variance, "
                "or have one of at most three values; correct extreme values, or declare a category"
            )
            yield Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=names)
        explained = {name: each | (verdicts.get(name, _SHOWN) == _FEW_ROWS) for name, each in of_sites.items()}
        incomplete = (
            line.column
            for line in lines
            for cell, is_open in zip(line.cells, shown & ~explained[line.column], strict=True)
            if is_open and (cell.count is None or (line.kind == "Number" and cell.count and cell.mean is None))
        )
        if names := list(dict.fromkeys(incomplete)):
            message = f"some cells of {listed(names)} are hidden or rounded, as they would show a count below {limit}"
            yield Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)

    def _quartile_problems(
        self, question: Question, groups: list[Group], lines: list[Characteristic]
    ) -> Iterator[Problem]:
        of_sites = [each.name for each, few in zip(self.ranked, question.get("ranks_of_few", ()), strict=True) if few]
        if of_sites:
            yield self.few_sites(question, f"some medians of {listed(of_sites)} are hidden", "varying values", of_sites)
        if self.ranked:
            skewed = question["skewed"] & ~np.isnan(question["quartiles"]).any(axis=-1)
            if names := [each.name for each, groups in zip(self.ranked, skewed, strict=True) if groups.any()]:
                message = (
                    f"the quartiles of {listed(names)} lie on very different scales, so the small ones are rounded "
                    "coarsely, or to 0; take logarithms"
                )
                yield Problem(reason=ProblemReason.COARSE_BINS, message=message, terms=names)
        incomplete = (
            line.column
            for line in lines
            if line.has_median and line.column not in of_sites
            for cell, group in zip(line.cells, groups, strict=True)
            if group.rows and cell.count != 0 and None in (cell.lower_quartile, cell.median, cell.upper_quartile)
        )
        if names := list(dict.fromkeys(incomplete)):
            message = (
                f"some medians or quartiles of {listed(names)} are hidden: they would show the values of fewer than "
                f"{self.table.min_count} rows"
            )
            yield Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)


def _with_total(shown: _Mask, present: Counts) -> _Mask:
    """Adds a column for all groups together, which would tell of a group that has values and is not shown."""
    return np.column_stack([shown, (shown | (present == 0)).all(axis=1) & shown.any(axis=1)])


def _parts(column: ColumnSpec, counts: Counts) -> Counts:
    """The counts that a table shows, with the missing values last. A number has one for all its values."""
    return np.column_stack([counts[:, :-1].sum(axis=1), counts[:, -1]]) if column.is_number else counts


def _missing(column: ColumnSpec, cells: tuple[Cell, ...]) -> Iterator[Characteristic]:
    if any(cell.count != 0 for cell in cells):
        yield Characteristic(column=column.name, kind="Missing", cells=list(cells))
