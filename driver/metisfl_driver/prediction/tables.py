"""Reads new rows piece by piece, with the columns, the expressions and the reading options of the training."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import Any

import numpy as np

from metisfl.spec.derived import Recipe
from metisfl.spec.table import ColumnSpec, comparable
from metisfl.tables.preparation import is_missing
from metisfl.text import listed, plural
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.far_inputs import FarInputs, Moments
from metisfl_driver.prediction.given_data import Examples
from metisfl_driver.prediction.missing_inputs import MissingInputs
from metisfl_reader.cells import Cells, Sheet
from metisfl_reader.clipping import clip, without_bounds
from metisfl_reader.derivation import Derivation
from metisfl_reader.errors import TableError, shown
from metisfl_reader.options import PREFIX, FileOptions
from metisfl_reader.reading import TableRows, name_of, read_examples, read_pieces

_MANY_ROWS = 10
"""From this many rows on, a column without any value suggests a faulty export rather than single missing values."""

_MANY_OTHERS = 200
"""From this many rows on, a category with only its value `other` suggests codes that are written in another way."""


@dataclass(frozen=True)
class TableReader:
    """Reads the columns `inputs`, and for an evaluation `target`. All methods raise PredictionError.

    An input beyond its bounds is clipped, and an undeclared value of a category is taken as missing.
    """

    recipe: Recipe
    inputs: Sequence[str]
    target: str | None
    parameters: Mapping[str, str]
    """The parameters that say how the file is written."""

    notify: Notify
    options: Mapping[str, Any] = field(default_factory=dict)
    """The reading options in the learner's code, which the parameters override."""

    moments: Mapping[str, Moments] = field(default_factory=dict)
    complete: Collection[str] = ()
    """The columns in which a missing value causes a warning, because the training rows show none."""

    @property
    def input_columns(self) -> list[ColumnSpec]:
        """The columns of a file from which the inputs are read or derived."""
        behind = self.recipe.behind(self.inputs)
        return [column for column in self.recipe.table.columns if column.name in behind]

    @cached_property
    def file_options(self) -> FileOptions:
        try:
            return FileOptions(**self.options).overridden_by(self.parameters)
        except TableError as error:
            raise PredictionError(f"{error}{self._advice(str(error))}") from None

    @cached_property
    def _options_without_summaries(self) -> FileOptions:
        return replace(self.file_options, summaries="none")

    @cached_property
    def _recipe_without_where(self) -> Recipe:
        return Recipe(table=self.recipe.table, derived=self.recipe.derived)

    def all_rows(self, source: Any) -> Iterator[TableRows]:
        """Yield every row, with the columns that the model does not read."""
        for rows, _ in self._pieces(source, self._recipe_without_where, target=None):
            yield rows

    def labelled_rows(self, source: Any, texts: Mapping[str, str] = {}) -> Iterator[TableRows]:
        """Yield the rows that a site would use: those that meet `where`, and have a value in the target.

        They also have the columns in `texts` as texts, each under its key, as far as the file has them.
        """
        if self.target is None:
            raise PredictionError("the model cannot be scored, because its spec.table names no target")
        outside = unlabelled = 0
        for rows, excluded in self._pieces(source, self.recipe, self.target, texts):
            kept = np.flatnonzero(~is_missing(rows.columns[self.target]))
            outside += excluded
            unlabelled += len(rows.numbers) - len(kept)
            columns = {name: values[kept] for name, values in rows.columns.items()}
            yield replace(rows, columns=columns, numbers=rows.numbers[kept])
        if outside:
            self.notify(f"left out {plural(outside, 'row')} outside of the study's where: {self.recipe.where}")
        if unlabelled:
            self.notify(f"left out {plural(unlabelled, 'row')} without a value in column '{self.target}'")

    def _pieces(
        self, source: Any, recipe: Recipe, target: str | None, texts: Mapping[str, str] = {}
    ) -> Iterator[tuple[TableRows, int]]:
        """Yield the rows that meet the recipe's `where`, each time with the number of those that do not."""
        names = [*self.inputs, target] if target else list(self.inputs)
        declared = {comparable(name): name for name in recipe.columns}
        categories = {key: declared[comparable(name)] for key, name in texts.items() if comparable(name) in declared}
        names += [name for name in categories.values() if name not in names]
        criteria = [name for criterion in recipe.criteria for name in criterion.columns]
        needed = recipe.behind([*names, *criteria])
        columns = [column for column in recipe.table.columns if column.name in needed]
        # True answers are never changed, because that would change the scores.
        behind_inputs = recipe.behind(self.inputs)
        tolerant = [column for column in columns if column.name in behind_inputs]
        strict = [column for column in columns if column.name not in behind_inputs]
        if recipe.table.is_private:  # Its bounds were chosen without seeing the rows, so true answers can exceed them.
            strict = without_bounds(strict)

        clipped: Counter[str] = Counter()
        unknown: dict[str, str] = {}
        far = FarInputs({name: self.moments[name] for name in self.inputs if name in self.moments})
        missing = MissingInputs(name for name in self.inputs if name in self.complete)
        invalid: list[str] = []
        without_text = 0
        empty, rows_read = [column.name for column in tolerant], 0
        only_other = [column for column in tolerant if column.other is not None]
        if isinstance(source, Examples):
            source_name = source.name
            options = self._options_without_summaries
            read = partial(read_examples, self._sheet_of(source, tolerant), source_name)
        else:
            source_name = name_of(source)
            options = self.file_options
            read = partial(read_pieces, source)
        try:
            pieces = read(
                [*without_bounds(tolerant), *strict],
                options,
                lambda text: self.notify(f"warning: {text}"),
                others=[*recipe.columns, recipe.table.person],
                lenient=behind_inputs,
                keep_unused=target is None or len(categories) < len(texts),
            )
            for piece in pieces:
                rows, counts = clip(piece, tolerant)
                clipped.update(counts)
                unknown = {**piece.unknown, **unknown}
                reported = {*unknown, *piece.absent}
                empty = [name for name in empty if name not in reported and is_missing(rows.columns[name]).all()]
                only_other = [each for each in only_other if each.name not in reported and _has_only_other(each, rows)]
                rows_read += len(rows.numbers)
                derivation = Derivation(rows, recipe, clips=True)
                invalid = invalid or derivation.replaced(names)
                selected = derivation.table(names)
                far.add(selected.columns, selected.numbers)
                missing.add(selected.columns, selected.numbers)
                if recipe.texts and list(self.inputs) == recipe.texts:
                    without_text += int(np.all([is_missing(selected.columns[name]) for name in self.inputs], 0).sum())
                if texts:
                    found = {key: _as_texts(recipe.columns[name], selected) for key, name in categories.items()}
                    found = self._unused_texts(piece, selected, texts) | found
                    selected = replace(selected, columns={**selected.columns, **found}, unused=())
                yield selected, len(rows.numbers) - len(selected.numbers)
        except TableError as error:
            advice = _advice_for_program(str(error)) if isinstance(source, Examples) else self._advice(str(error))
            raise PredictionError(f"{error}{advice}") from None
        changes = [_describe_change(recipe.columns[name], count, unknown.get(name)) for name, count in clipped.items()]
        if without_text:
            changes.append(f"there is no text in {plural(without_text, 'row')}, so the model has no input there")
        if rows_read >= _MANY_OTHERS:
            changes += [_describe_only_other(column) for column in only_other if column.name not in empty]
        named = {*unknown, *(empty if rows_read >= _MANY_ROWS else ()), *self._omitted(source, tolerant)}
        explained = [name for name in self.inputs if named and not named.isdisjoint(recipe.behind([name]))]
        for finding in (*changes, *far.findings(), *missing.findings(explained)):
            self.notify(f"warning: {source_name}: {finding}")
        if empty and rows_read >= _MANY_ROWS:
            where = f"{source_name} has no value in {listed([repr(name) for name in empty])}"
            self.notify(f"warning: {where}; the model gets a missing value for every row")
        if invalid:
            self.notify(f"warning: derived values that are not valid were replaced; at least {'; '.join(invalid)}")

    def _unused_texts(self, piece: TableRows, selected: TableRows, names: Mapping[str, str]) -> dict[str, Any]:
        """Return the selected rows' cells in those of the named columns that were not converted."""
        cells = {comparable(heading): column for heading, column in piece.unused}
        headings = {key: comparable(self._heading(name)) for key, name in names.items()}
        rows = piece.numbers.searchsorted(selected.numbers)
        return {key: np.array(cells[name].all_texts(), object)[rows] for key, name in headings.items() if name in cells}

    def _sheet_of(self, examples: Examples, inputs: Sequence[ColumnSpec]) -> Sheet:
        """Return the cells of rows from memory, and name the inputs that records have left out.

        A column that all records lack is refused later, as in a file, unless the records have no key at all.
        """
        sheet = examples.sheet
        headings = [self._heading(column.name) for column in inputs if not column.optional]
        if lacking := [repr(self._heading(name)) for name in self._omitted(examples, inputs)]:
            self.notify(f"warning: a record lacks {listed(lacking)}; the model gets a missing value there")
        if sheet.headings:
            return sheet
        return replace(sheet, headings=headings, columns=[Cells.of([None] * len(sheet.rows))] * len(headings))

    def _omitted(self, source: Any, inputs: Sequence[ColumnSpec]) -> list[str]:
        """Return the required inputs that a record from memory has left out."""
        if not isinstance(source, Examples):
            return []
        required = [column.name for column in inputs if not column.optional]
        if not source.sheet.headings:
            return required
        omitted = set(map(comparable, source.omitted))
        return [name for name in required if omitted and comparable(self._heading(name)) in omitted]

    def _heading(self, name: str) -> str:
        return self.file_options.of(name).heading or name

    def _advice(self, message: str) -> str:
        """Return a further line for an error that reading options may have caused, or may solve."""
        if self.parameters:
            return "\nSet a reading option with -p NAME=VALUE, or drop one of the run's with -p NAME="
        if f"parameter {PREFIX}" in message.replace("'", ""):
            return "\nGive a parameter with -p NAME=VALUE"
        return ""


def _advice_for_program(message: str) -> str:
    """Return a further line for an error in rows from memory."""
    if "there is no column" in message:
        return "\nFor a missing value, give the column with None, or with null in JSON"
    if f"parameter {PREFIX}" in message.replace("'", ""):
        return "\nGive a parameter in the argument `parameters` of metisfl.load"
    return ""


def _as_texts(column: ColumnSpec, rows: TableRows) -> Any:
    """Return the values of a converted column as texts, which are empty where it has none."""
    values = rows.columns[column.name]
    if column.values:
        return np.array([*column.values, ""], object)[values]
    if values.dtype.kind != "f":
        raise PredictionError(f"column '{column.name}' has free text, so it cannot form subgroups")
    return np.array(["" if np.isnan(value) else f"{value:.15g}" for value in values], object)


def _has_only_other(column: ColumnSpec, rows: TableRows) -> bool:
    indices = rows.columns[column.name]
    return bool((indices[indices >= 0] == (column.values or []).index(column.other or "")).all())


def _describe_only_other(column: ColumnSpec) -> str:
    return (
        f"column '{column.name}' has only unknown categories, which are taken as {column.other!r}; the model knows "
        f"{listed(map(shown, column.values or ()))}"
    )


def _describe_change(column: ColumnSpec, count: int, unknown: str | None) -> str:
    """Describe the values that `clip` has changed in a column. `unknown` is the first of them, if it is a category."""
    if unknown is None:
        return (
            f"column '{column.name}' is beyond its min or max in {plural(count, 'row')}, and is clipped there; check "
            "the unit and the codes for missing values"
        )
    return (
        f"column '{column.name}' has an unknown category in {plural(count, 'row')}, such as {shown(unknown)}, which is "
        f"taken as missing; the model knows {listed(map(shown, column.values or ()))}"
    )
