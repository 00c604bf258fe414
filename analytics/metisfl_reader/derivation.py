"""Applies `spec.derived` and `spec.where` to the rows of a file."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from metisfl.sites.row_sets import RowSet
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.derived import Recipe
from metisfl.spec.table import TableSpec
from metisfl.tables.evaluation import DerivedColumns, Mask, SelectedRows, Trace
from metisfl.text import plural
from metisfl_reader.errors import TableError
from metisfl_reader.reading import TableRows


class Derivation:
    """Selects the rows of a file that meet `spec.where`, and computes their derived columns.

    The methods raise TableError for a value that is not valid. With `clips`, it becomes missing instead, because in a
    private study a refusal would be an answer without noise.
    """

    def __init__(
        self, rows: TableRows, recipe: Recipe, analyses: Sequence[AnalysisSpec] = (), *, clips: bool = False
    ) -> None:
        self._rows = rows
        self._analyses = analyses
        self._clips = clips
        # 0.1 as a float32 is above 0.1, so a comparison would depend on the format of the file.
        compares = not recipe.is_plain or any(analysis.where for analysis in analyses)
        decimals = {name: _as_written(rows.columns[name]) for name in rows.float32 if compares}
        self.evaluation = DerivedColumns(recipe, {**rows.columns, **decimals}, len(rows.numbers), clips=clips)
        self.selection = self.evaluation.select(recipe.criteria)
        self.check(self.selection.trace)

    def check(self, trace: Trace) -> None:
        """Raise TableError if an expression had no valid value in some row, unless such values are clipped."""
        if self._clips:
            return
        for (node, why), rows in trace.faults.items():
            if count := np.count_nonzero(rows):
                more = f" (the first of {count} such rows)" if count > 1 else ""
                error = TableError(
                    f"{self._rows.name}: row {self._rows.numbers[rows.argmax()]}{more}: {node.text} {why}; correct "
                    "the file, or have the study exclude such rows with where, or treat them with if-else"
                )
                error.shared = f"in some row, {node.text} {why}; exclude such rows with where, or use if-else"
                raise error

    def replaced(self, names: Iterable[str]) -> list[str]:
        """Describe the values of these columns that were not valid, and were replaced because of `clips`. Only the
        site's log may say so."""
        faults = self.evaluation.trace(names, self.selection.kept).faults.items()
        return [f"in {plural(int(rows.sum()), 'row')}, {node.text} {why}" for (node, why), rows in faults if rows.any()]

    def require_rows(self) -> None:
        """Raise TableError if no row is selected. Statistics, training and validation need rows, whereas a site without
        rows adds zeros to an analysis."""
        if not self.selection.kept.any():
            raise TableError(f"{self._rows.name}: no row meets spec.where, so this site cannot take part")

    def within(self, table: TableSpec) -> dict[str | None, SelectedRows]:
        """Return the selected rows that also meet each `where` of the analyses."""
        evaluation = self.evaluation
        wheres = dict.fromkeys(analysis.where for analysis in self._analyses)
        selections = {
            where: evaluation.select(evaluation.recipe.criteria_of(where), self.selection.kept) for where in wheres
        }
        for analysis in self._analyses:
            selection = selections[analysis.where]
            self.check(selection.trace)
            self.check(evaluation.trace(analysis.reads(table), selection.kept))
        return selections

    def table(self, names: Sequence[str]) -> TableRows:
        """Return the selected rows with these columns."""
        kept = slice(None) if self.selection.kept.all() else self.selection.kept  # A slice copies nothing.
        self.check(self.evaluation.trace(names, self.selection.kept))
        rows = self._rows
        columns = {name: self.evaluation.column(name)[kept] for name in names}
        digests = None if rows.digests is None else rows.digests[kept]
        return replace(rows, columns=columns, numbers=rows.numbers[kept], digests=digests)

    def conditions(self, names: Iterable[str], rows: Mask, *traces: Trace) -> dict[str, RowSet]:
        """Return the rows that each condition selects, by the condition's text.

        The conditions are those of `spec.where`, those of `traces`, and those behind the columns `names` within `rows`.
        """
        rows_by_text: dict[str, RowSet] = {}
        persons = None if self.evaluation.recipe.table.person is None else self._rows.digests
        for trace in (self.selection.trace, *traces, self.evaluation.extremes(names, rows, persons)):
            for (node, part), selected in trace.conditions.items():
                text = f"'{node.text}' ({part})"
                # Conditions with the same text can select different rows, and each needs its own key.
                while text in rows_by_text and not np.array_equal(rows_by_text[text], selected):
                    text += " again"
                rows_by_text[text] = selected
        return rows_by_text


def _as_written(values: np.typing.NDArray[np.float64]) -> np.typing.NDArray[np.float64]:
    """Return the float64 values with the shortest decimals that these float32 values have."""
    texts = pa.array(values.astype(np.float32)).cast(pa.string())
    return np.asarray(texts.cast(pa.float64()), np.float64)
