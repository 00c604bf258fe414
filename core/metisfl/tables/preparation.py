"""How the columns of a table become the inputs of a model: the same at every site, and in prediction."""

import json
from collections.abc import Mapping
from typing import Annotated, Any, Self

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, BeforeValidator, ConfigDict, PlainSerializer

from metisfl.api.statistics import ColumnStatistics, StatisticsDocument
from metisfl.spec import FederationSpec
from metisfl.spec.derived import recipe_of, table_from
from metisfl.spec.table import ColumnSpec, DatePart, Scaling, TableSpec, TextEncoding
from metisfl.tables.threads import in_threads
from metisfl.text import listed
from metisfl.wire.input_names import NameList

type Columns = Mapping[str, NDArray[Any]]
"""Arrays of equal length, by their declared names. Numbers are float64, and NaN where they are missing. Categories are
indices into their declared values, and -1 where they are missing. `date_parts` describes dates. Texts are
Python strings, and empty where they are missing."""

_BLOCK_ROWS = 25_000
"""Rows are prepared in blocks that fit into the processor's cache."""


def is_missing(values: NDArray[Any]) -> NDArray[np.bool_]:
    """Which values of one of `Columns` are missing."""
    if values.dtype.hasobject:
        return np.asarray(values == "")
    missing: NDArray[np.bool_] = np.isnan(values) if values.dtype.kind == "f" else values < 0
    return missing


class NumberPreparation(BaseModel):
    """A number x becomes (x − offset) / scale."""

    model_config = ConfigDict(frozen=True)

    offset: float = 0.0
    scale: float = 1.0
    fill: float | None = None
    """Replaces a missing x. None: no value may be missing."""

    indicator: bool | None = None
    """If true, a further input follows, which is 1 where x is missing, and otherwise 0."""


IGNORED = NumberPreparation(scale=1e100, fill=0.0)
"""Turns every number into a float32 of 0. As a mere scale, it needs no support from the programs that read a model."""


class Preparation(BaseModel):
    """Numbers are filled and scaled. Categories are one-hot encoded, with all zeros for a missing value."""

    model_config = ConfigDict(frozen=True)

    table: Annotated[
        TableSpec,
        BeforeValidator(lambda given: table_from(given) if isinstance(given, dict) else given),
        PlainSerializer(lambda table: json.loads(recipe_of(table).declaration())),
    ]
    """It is stored with its expressions, so that prediction derives the same columns."""

    numbers: dict[str, NumberPreparation]
    target: NumberPreparation | None = None
    """The scale of a numeric target, if it is known. Models can use it for their outputs. Targets are not scaled."""

    rarities: str | None = None
    """The weights of hashed words: see `metisfl.tables.rarities`."""

    @classmethod
    def of(cls, table: TableSpec, statistics: StatisticsDocument | None) -> Self:
        """Derive the preparation of a table from its declaration and statistics.

        Raises ValueError if the scaling needs statistics that a column does not have.
        """
        columns = statistics.columns if statistics else []
        statistics_by_name = {column.name: column for column in columns}
        numeric_inputs = (column for column in table.inputs if column.is_number)
        numbers = {
            column.name: _input_preparation(column, table, statistics_by_name.get(column.name))
            for column in numeric_inputs
        }
        indicated = {column.name for column in table.inputs if column.missing_indicator}
        for name in indicated | (statistics.indicated if statistics else set()):
            if numbers[name] != IGNORED:
                numbers[name] = numbers[name].model_copy(update={"indicator": True})
        target = _target_preparation(table.target_column, statistics_by_name.get(table.target or ""))
        return cls(table=table, numbers=numbers, target=target, rarities=statistics.rarities if statistics else None)

    @classmethod
    def for_model(cls, table: TableSpec, stored: str) -> Self:
        """Return the preparation of `table` for a model that was trained elsewhere.

        `stored`: the preparation in the model's file, as JSON; empty if it has none. Raises ValueError.
        """
        if not stored:
            if table.has_statistics:
                raise ValueError(
                    "its file does not say how its inputs were scaled. Use a file that a federation with spec.table "
                    "has saved, or set table.statistics to Disabled and table.scaling to Range or None"
                )
            return cls.of(table, None)

        trained = cls.model_validate_json(stored)
        preparation = cls(table=table, numbers=trained.numbers, target=trained.target, rarities=trained.rarities)
        if not trained.reads_texts_like(table):
            raise ValueError("the model has other columns of type Text, or another encoding, buckets or frozenEncoder")
        expected = NameList.of(trained.features, as_text=True)
        declared = NameList.of(preparation.features, as_text=True)
        if difference := expected.difference(declared):
            raise ValueError(f"spec.table has other inputs than the model: {difference}")
        # The declaration must announce indicators. Sites of release 0.11.0 check that too.
        announced = {*table.indicator_candidates, *(column.name for column in table.inputs if column.missing_indicator)}
        if names := sorted(trained.indicated - announced):
            raise ValueError(f"the model has an indicator for '{names[0]}'; set table.missingIndicators to true")
        if formula := trained.other_formula(table):
            raise ValueError(f"the model derives {formula}; do the same, or give an outcome another name")
        time = trained.table.time
        if time and DatePart.ELAPSED.name_in(time.column) in trained.numbers and table.time != time:
            raise ValueError(f"the model's elapsed time stops before {time.held_out_from}; use the same table.time")
        return preparation

    def reads_texts_like(self, table: TableSpec) -> bool:
        """Return whether `table` turns the same texts into the same buckets, or neither has any."""
        first, second = (
            (recipe_of(each).texts, each.text and (each.text.encoding, each.text.buckets, _is_frozen(each)))
            for each in (self.table, table)
        )
        return first == second

    def other_formula(self, table: TableSpec) -> str | None:
        """Describe a column that this model derives with another formula than `table`; None if there is none.

        Such a column gives one name two meanings. A column that only one of them derives, and the other reads from its
        files, is no difference.
        """
        model_formulas = recipe_of(self.table).formulas
        table_recipe = recipe_of(table)
        inputs = table_recipe.behind(column.name for column in table.inputs)
        used = inputs | table_recipe.behind(table.outcomes)
        derived_by_both = used & model_formulas.keys() & table_recipe.formulas.keys()
        for name in sorted(derived_by_both):
            if not model_formulas[name].is_like(table_recipe.formulas[name]):
                return f"the {'input' if name in inputs else 'outcome'} '{name}' as {model_formulas[name].text}"
        return None

    def to_json(self) -> str:
        return self.model_dump_json(by_alias=True, exclude_none=True)

    @property
    def ignored(self) -> list[str]:
        """The optional numbers that have no statistics, and therefore no effect on the model."""
        return [name for name, number in self.numbers.items() if number == IGNORED]

    @property
    def indicated(self) -> set[str]:
        """The numbers that have an indicator of missing values."""
        return {name for name, number in self.numbers.items() if number.indicator}

    @property
    def classes(self) -> list[str]:
        """The declared values of a categorical target; empty for other targets."""
        target = self.table.target_column
        return list(target.values or ()) if target else []

    @property
    def buckets(self) -> int:
        """The number of buckets into which texts are hashed; 0 without hashed texts."""
        text = self.table.text
        return text.all_buckets if text and text.encoding is not TextEncoding.RAW else 0

    @property
    def frozen_encoder(self) -> bool:
        return _is_frozen(self.table)

    def target_scale(self) -> tuple[float, float]:
        """The offset and the scale of a numeric target. Raises ValueError if they are not known."""
        if self.target is None:
            raise ValueError(
                "the scale of the target is not known; spec.table must name a numeric target, and have statistics of "
                "it or declare its min and max"
            )
        return self.target.offset, self.target.scale

    @property
    def features(self) -> list[str]:
        """The names of the model's inputs, such as "age", "age=(missing)" and "stage=II"."""
        names: list[str] = []
        indicated = self.indicated
        for column in self.table.inputs:
            if column.values:
                names.extend(f"{column.name}={value}" for value in column.values)
            else:
                names.append(column.name)
            if column.name in indicated:
                names.append(f"{column.name}=(missing)")
        return names

    @property
    def positions(self) -> dict[str, range]:
        """The positions of each input column's features among `features`."""
        positions, first, indicated = {}, 0, self.indicated
        for column in self.table.inputs:
            count = (len(column.values or ()) or 1) + (column.name in indicated)
            positions[column.name] = range(first, first + count)
            first += count
        return positions

    def inputs(self, columns: Columns, rows: NDArray[np.intp]) -> NDArray[np.float32]:
        """These rows as an array of shape (rows, features)."""
        inputs = np.empty((len(rows), len(self.features)), np.float32)

        def fill(start: int) -> None:
            block = slice(start, start + _BLOCK_ROWS)
            inputs[block] = self._by_feature(columns, rows[block]).T

        list(in_threads(fill, range(0, len(rows), _BLOCK_ROWS), len(rows)))
        return inputs

    def _by_feature(self, columns: Columns, rows: NDArray[np.intp]) -> NDArray[np.float32]:
        """Return the inputs with the shape (features, rows), in which each feature is contiguous."""
        inputs = np.zeros((len(self.features), len(rows)), np.float32)
        first_feature = 0
        for column in self.table.inputs:
            values = columns[column.name].take(rows)
            if column.values is None:
                number = self.numbers[column.name]
                missing = np.isnan(values)
                if number.fill is not None:
                    values[missing] = number.fill
                inputs[first_feature] = (values - number.offset) / number.scale
                if number.indicator:
                    first_feature += 1
                    inputs[first_feature] = missing
            else:
                # A category has one feature for each value. A row without a value has 0 in all of them.
                with_value = np.flatnonzero(values >= 0)
                inputs[first_feature + values[with_value], with_value] = 1
            first_feature += len(column.values or ()) or 1
        return inputs


def _is_frozen(table: TableSpec) -> bool:
    return bool(table.text and table.text.frozen_encoder)


def change_of(trained: str, now: str) -> str | None:
    """Describe how the preparation `now` differs from the one with which a model was `trained`, or return None.

    Both are JSON. Small changes of scaling are ignored. Raises ValueError.
    """
    trained_preparation = Preparation.model_validate_json(trained)
    table_now = Preparation.model_validate_json(now).table
    if formula := trained_preparation.other_formula(table_now):
        return f"was trained with {formula}, and has to adapt to another expression"
    if not trained_preparation.reads_texts_like(table_now):
        return "was trained with other columns of type Text or another table.text, and has to adapt"
    if columns := rescaled_columns(trained, now):
        return f"was trained with another scaling of {listed(map(repr, columns))}, and has to adapt; check the units"
    return None


def later_training(trained: str, table: TableSpec) -> str | None:
    """Return the date before which a model was trained, if `table` holds out earlier rows; otherwise None.

    `trained` is the model's preparation as JSON, or empty. Raises ValueError.
    """
    if not trained or table.time is None:
        return None
    time = Preparation.model_validate_json(trained).table.time
    if time is None or time.column != table.time.column or time.first_day <= table.time.first_day:
        return None
    return time.held_out_from


def splits_copies_otherwise(trained: str, spec: FederationSpec) -> bool:
    """Return whether a model was trained with another `table.copiesTogether`, so that `spec` would hold out other rows.

    `trained` is the model's preparation as JSON, or empty. Raises ValueError.
    """
    if not trained or spec.table is None:
        return False
    parameters = [spec.learner.parameters, *(group.parameters for group in spec.learner_groups)]
    if spec.evaluates_only and not any((each or {}).get("table.evaluateOn") == "heldOut" for each in parameters):
        return False
    tables = (Preparation.model_validate_json(trained).table, spec.table)
    if any(table.person is not None or table.time is not None for table in tables):
        return False
    return len({bool(table.copies_together) for table in tables}) > 1


def rescaled_columns(one: str, other: str) -> list[str]:
    """Return the numbers whose scaling in two JSON preparations differs by more than a tenth. Raises ValueError."""
    first = Preparation.model_validate_json(one).numbers
    second = Preparation.model_validate_json(other).numbers
    pairs = [(name, first[name], second[name]) for name in first if name in second]
    return [name for name, a, b in pairs if max(abs(a.offset - b.offset), abs(a.scale - b.scale)) > 0.1 * a.scale]


def _target_preparation(column: ColumnSpec | None, statistics: ColumnStatistics | None) -> NumberPreparation | None:
    """Return the scaling of a numeric target, from its statistics or else its bounds.

    Returns None if it has neither, or if the table has no numeric target.
    """
    if column is None or not column.is_number:
        return None
    if statistics is not None and statistics.mean is not None:
        return NumberPreparation(offset=statistics.mean, scale=statistics.deviation or 1.0)
    if column.min is None or column.max is None:
        return None
    low = float(column.min)
    high = float(column.max)
    return NumberPreparation(offset=(low + high) / 2, scale=(high - low) / 2)


def _input_preparation(column: ColumnSpec, table: TableSpec, statistics: ColumnStatistics | None) -> NumberPreparation:
    """Return the offset, scale and fill value of a numeric input.

    Raises ValueError if standard scaling lacks statistics of a column that is not optional.
    """
    mean = statistics.mean if statistics else None
    if table.scaling is Scaling.STANDARD:
        if statistics is None or mean is None:
            if recipe_of(table).columns[column.name].optional:  # `table` itself does not keep this field.
                return IGNORED
            raise ValueError(
                f"column '{column.name}' cannot be scaled, because no learner has table.minCount ({table.min_count}) "
                "training rows with a value in it or, with secure aggregation, fewer learners than minContributors; "
                "remove the column, make it optional so that the model ignores it, or declare its min and max and "
                "choose another scaling. In a cluster, this needs a new Federation"
            )
        return NumberPreparation(offset=mean, scale=statistics.deviation or 1.0, fill=mean)
    if column.min is None or column.max is None:
        return NumberPreparation(fill=mean)
    low = float(column.min)
    high = float(column.max)
    middle = (low + high) / 2
    fill = middle if mean is None else mean
    if table.scaling is Scaling.RANGE:
        return NumberPreparation(offset=middle, scale=(high - low) / 2, fill=fill)
    return NumberPreparation(fill=fill)
