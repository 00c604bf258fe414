"""`spec.derived` and `spec.where`, which turn the columns in the sites' files into the table that a federation uses.

The parts of a date are derived columns too, whose formulas are fixed. They select no rows, so unlike expressions they
need nothing from a site's policy but the date's column. The part Elapsed exists only together with `table.time`.

Statistics, analyses and models see only that table, a `DerivedTable`. Its `recipe` is for the code that reads files,
and for a site's policy.
"""

import json
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import cached_property, lru_cache
from typing import Annotated, Any

from pydantic import Field, StringConstraints, ValidationError

from metisfl.spec.conditions import has
from metisfl.spec.constraint import BrokenConstraintsError, Constraint, require
from metisfl.spec.expressions import MAX_LENGTH, ExpressionError, Node, Type, ValueKind, parse_criteria, parse_value
from metisfl.spec.fields import SignedDecimalString, SpecModel, as_document
from metisfl.spec.table import MAX_VALUES, ColumnSpec, ColumnType, DatePart, TableSpec, Text, comparable

MAX_DERIVED = 100
MAX_OPERATIONS = 2000
"""The most operations in all derived columns together. A site keeps the rows of each condition in memory."""

Expression = Annotated[str, StringConstraints(min_length=1, max_length=MAX_LENGTH)]

MAX_SUBGROUPS = 50
"""The most values of all columns in `table.subgroups`. The sums of more would not fit into a message."""


class DerivedSpec(SpecModel):
    """A column that each site computes from other values of the same row."""

    name: Text
    """Analyses, table.target, table.event and later expressions use it like the name of one of table.columns."""

    value: Expression
    """An expression in Python's syntax, such as "min(seen - entered, 1826)" or "age >= 65". It may have + - * / **,
    comparisons, in, and, or, not, if-else, None, abs, cut, exp, log, max, min, missing and sqrt, nested up to 50 levels
    deep. A name that is not an identifier must be enclosed in backticks. A condition gives 0 or 1, and a difference of
    dates gives days. The result is missing if it depends on a missing value."""

    values: Annotated[list[Text], Field(min_length=1, max_length=MAX_VALUES)] | None = None
    """Makes the column a category with these values. For cut(), they name the intervals, each of which includes its
    upper limit. For a condition, they name false and true. For if-else, they are the texts that it chooses from."""

    min: SignedDecimalString | None = None
    """A table is refused if a row that is used gets a smaller value."""

    max: SignedDecimalString | None = None
    """A table is refused if a row that is used gets a larger value."""

    auxiliary: bool | None = None
    """If true, only other expressions read the column, as with auxiliary in table.columns. A date is always
    auxiliary."""

    label: Text | None = None
    """What the tables and figures of analyses call the column. Default: its name."""

    unit: Text | None = None
    """Shown after the label."""


Derived = Annotated[
    list[DerivedSpec],
    # The order matters, and the API server would ignore it when it compares lists of type map.
    Field(min_length=1, max_length=MAX_DERIVED, json_schema_extra={"x-kubernetes-list-type": "atomic"}),
]


class Recipe(SpecModel):
    """The three fields of a spec that say what a site makes of its file. Properties raise BrokenConstraintsError."""

    table: TableSpec
    derived: Derived | None = None
    where: Expression | None = None

    @property
    def has_expressions(self) -> bool:
        return bool(self.derived or self.where)

    @property
    def chooses_rows(self) -> bool:
        """Whether the federation can choose rows by their values, with expressions or with `table.time`."""
        return self.has_expressions or self.table.time is not None

    @property
    def is_plain(self) -> bool:
        """Whether the table is that of the files: no rows are chosen, and no column is derived, hidden or optional."""
        return not self.chooses_rows and all(column.is_plain for column in self.table.columns)

    @cached_property
    def texts(self) -> list[str]:
        """The names of the columns of type Text."""
        return [column.name for column in self.table.columns if column.is_text]

    @cached_property
    def formulas(self) -> dict[str, Node]:
        """The formula of each part of a date, and then the parsed expression of each derived column, in their order."""
        _check_time(self.table)
        _check_texts(self.table)
        types = _expression_types(self.table.columns)
        formulas: dict[str, Node] = {}
        taken_names = {comparable(name) for name in (*types, *self.texts, self.table.person or "")}
        for index, date in enumerate(self.table.columns):
            for name, part in date.named_parts.items():
                if comparable(name) in taken_names:
                    problem = f"there already is a column '{name}'; remove it, or the part {part}"
                    raise _field_error(f"table.columns[{index}].parts", problem)
                formulas[name] = _part_formula(date, part)
                types[name] = formulas[name].type
                taken_names.add(comparable(name))

        for index, column in enumerate(self.derived or ()):
            if comparable(column.name) in taken_names:
                problem = f"there already is a column '{column.name}'; choose another name"
                raise _field_error(f"derived[{index}].name", problem)
            try:
                formulas[column.name] = parse_value(column.value, types, column.values)
            except ExpressionError as error:
                raise _field_error(f"derived[{index}].value", error) from None
            types[column.name] = formulas[column.name].type
            taken_names.add(comparable(column.name))

        size = sum(formula.size + len(formula.constants) for formula in formulas.values())
        if size > MAX_OPERATIONS:
            raise _field_error("derived", f"the expressions have {size} operations, and {MAX_OPERATIONS} are allowed")
        return formulas

    @cached_property
    def columns(self) -> dict[str, ColumnSpec]:
        """The columns of the files and the derived ones, by name, also if they are auxiliary."""
        self.formulas  # noqa: B018 - raises if two columns have the same name
        columns = {}
        for index, column in enumerate(self.table.columns):
            columns[column.name] = column
            for name, part in column.named_parts.items():
                columns[name] = _validated(ColumnSpec, f"table.columns[{index}]", _part_fields(column, part, name))

        for index, derived in enumerate(self.derived or ()):
            kind = self.formulas[derived.name].type.kind
            fields = derived.model_dump(exclude={"value"}, exclude_none=True)
            if kind in (ValueKind.CATEGORY, ValueKind.DATE) and (derived.min or derived.max):
                raise _field_error(f"derived[{index}]", f"'{derived.name}' is {kind}, and has no min or max")

            bounds = {"min": "0", "max": "1"} if kind is ValueKind.CONDITION else {}
            column_type = {ValueKind.CATEGORY: ColumnType.CATEGORY, ValueKind.DATE: ColumnType.DATE}.get(
                kind, ColumnType.NUMBER
            )
            declaration = {**bounds, **fields, "type": column_type}
            columns[derived.name] = _validated(ColumnSpec, f"derived[{index}]", declaration)
        return columns

    @cached_property
    def parts(self) -> set[str]:
        """The names of the columns that are parts of dates."""
        return {name for column in self.table.columns for name in column.named_parts}

    @cached_property
    def criteria(self) -> list[Node]:
        """The parsed criteria of `spec.where`."""
        try:
            return self.criteria_of(self.where)
        except ExpressionError as error:
            raise _field_error("where", error) from None

    def criteria_of(self, where: str | None) -> list[Node]:
        """Parse the criteria in the `where` of the spec or of an analysis. Raises ExpressionError."""
        types = _expression_types(self.table.columns) | {name: formula.type for name, formula in self.formulas.items()}
        return [] if where is None else parse_criteria(where, types)

    def behind(self, names: Iterable[str]) -> set[str]:
        """Return these columns together with all columns from which they are derived, directly or indirectly."""
        columns = set(names)
        for name, formula in reversed(self.formulas.items()):
            if name in columns:
                columns.update(formula.columns)
        return columns

    @cached_property
    def sources(self) -> dict[str, list[str]]:
        """For each derived column, all columns from which it is computed."""
        return {name: sorted(self.behind([name]) - {name}) for name in self.formulas}

    def stretch(self, name: str) -> float:
        """Return the most by which the column `name` changes if one column of the file changes by 1.

        Jumps at conditions are not counted.
        """
        slopes_by_column: dict[str, dict[str, float]] = {}
        for derived_name, formula in self.formulas.items():
            slopes_by_column[derived_name] = _slopes(formula, slopes_by_column)
        slopes = slopes_by_column.get(name, {name: 1.0})  # A column of the file only depends on itself.
        return max(slopes.values(), default=0.0)

    def resolved(self) -> TableSpec:
        """Return the table that statistics, analyses and models see: with derived columns, and without hidden ones."""
        self._check_subgroups()
        if self.is_plain and self.table.text is None:
            return self.table
        columns = [
            column.model_copy(update={"optional": None}) for column in self.columns.values() if not column.is_hidden
        ]
        if not columns:
            raise _field_error(
                "table",
                "all columns are dates, texts or auxiliary; declare a target or parts of a date, or derive a column",
            )
        self.criteria  # noqa: B018 - raises if they are not valid
        return _validated(DerivedTable, "derived", {**dict(self.table), "columns": columns, "recipe": self})

    def _check_subgroups(self) -> None:
        names = self.table.subgroups or []
        for name in names:
            if name not in self.columns or not self.columns[name].values or names.count(name) > 1:
                raise _field_error("table.subgroups", f"'{name}' must be a declared category, and be listed once")
            if not self.behind([name]).isdisjoint(self.table.outcomes):
                raise _field_error("table.subgroups", f"'{name}' depends on the outcome, so it cannot be a subgroup")
        if (count := sum(len(self.columns[name].values or ()) for name in names)) > MAX_SUBGROUPS:
            raise _field_error("table.subgroups", f"they have {count} values, and at most {MAX_SUBGROUPS} are allowed")

    def declaration(self) -> str:
        """Return the JSON text for `JoinResponse.table`, which is `spec.table` plus `derived` and `where`.

        A learner that does not know these two fields cannot read the text, so no learner ignores a criterion.
        """
        table = self.table.for_sites()
        if not self.has_expressions:
            return table.model_dump_json(by_alias=True, exclude_none=True)
        expressions = as_document(self.model_copy(update={"table": table}))
        table_fields = expressions.pop("table")
        return json.dumps(table_fields | expressions, separators=(",", ":"), ensure_ascii=False)

    def leaks(self) -> Iterator[str]:
        """Yield a problem for each outcome that a model could compute from its inputs."""
        inputs = {column.name for column in self.resolved().inputs}
        for outcome in self.table.outcomes:
            leaking_inputs = [name for name in self.formulas if name in inputs and outcome in self.behind([name])]
            if leaking_inputs:
                yield (
                    f"the input '{leaking_inputs[0]}' is derived from '{outcome}', which the model predicts; make it "
                    "auxiliary"
                )
            elif outcome in self.formulas and self._follows_from(inputs, outcome):
                yield (
                    f"'{outcome}' follows from the model's inputs; set auxiliary: true for the columns that are not "
                    "known when the model predicts"
                )

    def _follows_from(self, inputs: set[str], outcome: str) -> bool:
        """Return whether the derived column `outcome` can be computed from the columns in `inputs` alone."""
        computable = set(inputs)
        for name, formula in self.formulas.items():
            if computable.issuperset(formula.columns):
                computable.add(name)
        return outcome in computable

    def against_noise(self) -> Iterator[str]:
        """Yield the reasons why this recipe cannot be used with differential privacy if the learners add the noise.

        Learners report their exact numbers of examples without spending budget, so these must not depend on the values
        of rows.
        """
        privacy = "differential privacy with noise from the learners"
        reason = "the exact number of examples would count the rows that meet a condition"
        if self.where is not None:
            yield f"where cannot be combined with {privacy}: {reason}; sites must select rows"
        if self.table.time is not None:
            yield (
                f"table.time cannot be combined with {privacy}: {reason}; sites can keep their later rows in a "
                "separate file"
            )
        if self.table.text is not None and self.table.text.min_texts_or_default > 1:
            yield (
                f"table.text.minTexts cannot be combined with {privacy}: one text could decide which words of the "
                "others are kept; the noise hides rare words instead"
            )
        for name in self.table.outcomes:
            if name in self.formulas:
                yield f"'{name}' cannot be a derived target or event with {privacy}: {reason}"
        for column in self.resolved().inputs:
            is_derived_number = column.name in self.formulas and column.is_number
            if is_derived_number and (column.min is None or column.max is None):
                subject = "the date of the input" if column.name in self.parts else "the derived input"
                yield (
                    f"{subject} '{column.name}' needs min and max with {privacy}: a missing value could not be "
                    "filled, and the refusal would be an answer without noise"
                )


class DerivedTable(TableSpec):
    """A table whose `columns` include the derived ones, and lack dates, texts and auxiliary ones."""

    recipe: Recipe


def recipe_of(table: TableSpec) -> Recipe:
    return table.recipe if isinstance(table, DerivedTable) else Recipe(table=table)


def input_columns(table: TableSpec) -> list[str]:
    """Return the names of the columns that a model reads: those behind its features, and then its texts."""
    return [*(column.name for column in table.inputs), *recipe_of(table).texts]


def subgroup_values(table: TableSpec | None) -> list[tuple[str, str]]:
    """Return each column of `table.subgroups` with the label of each of its values, and then with "missing"."""
    values: list[tuple[str, str]] = []
    for name in (table.subgroups or ()) if table else ():
        assert table is not None
        column = recipe_of(table).columns[name]
        labels = [(column.value_labels or {}).get(value, value) for value in column.values or ()]
        values += [(name, label) for label in (*labels, "missing")]
    return values


def table_from(fields: Mapping[str, Any]) -> TableSpec:
    """Build the table from the fields of `Recipe.declaration`. Raises ValueError."""
    table = dict(fields)
    expressions = {name: table.pop(name, None) for name in ("derived", "where")}
    return Recipe.model_validate({"table": table, **expressions}).resolved()


@lru_cache(maxsize=4)
def read_table(text: str) -> TableSpec:
    """Parse `Recipe.declaration`. A learner needs it for every sum, so the result is cached. Raises ValueError."""
    fields = json.loads(text)
    if not isinstance(fields, dict):
        raise ValueError("the declaration of the table is not an object")
    return table_from(fields)


def _check_time(table: TableSpec) -> None:
    """Check that `table.time` names a date that all files have, and that no other date has the part Elapsed."""
    time_column = table.time and table.time.column
    if table.time is not None:
        usable = {column.name: column for column in table.inputs if not (column.optional or column.is_text)}
        for name in table.time.columns:
            if name not in usable:
                raise _field_error("table.time", f"'{name}' must be a column that is not optional, a text or predicted")
            if usable[name].type is ColumnType.DATE and table.time.month is not None:
                raise _field_error(
                    "table.time.month", f"it requires columns of years and months, and '{name}' has dates"
                )
    for index, column in enumerate(table.columns):
        if DatePart.ELAPSED in (column.parts or ()) and column.name != time_column:
            raise _field_error(f"table.columns[{index}].parts", "only the column of table.time can have Elapsed")


def _check_texts(table: TableSpec) -> None:
    """Check that `table.text` is set exactly if there are columns of type Text, and that these are inputs."""
    texts = [column for column in table.columns if column.is_text]
    if texts and table.text is None:
        raise _field_error("table.text", f"it must be set, at least to {{}}, because '{texts[0].name}' has type Text")
    if table.text is not None and not texts:
        raise _field_error("table.text", "it requires a column of type Text")
    for column in texts:
        if column.name in table.outcomes or column.auxiliary:
            raise _field_error("table.columns", f"'{column.name}' has type Text, so it can only be an input")


def _part_formula(date: ColumnSpec, part: DatePart) -> Node:
    result_type = Type(ValueKind.CATEGORY, tuple(part.values)) if part.values else Type(ValueKind.NUMBER)
    return Node(
        part, result_type, f"the {part.noun} of {date.name}", (Node("column", Type(ValueKind.DATE), date.name),)
    )


def _part_fields(date: ColumnSpec, part: DatePart, name: str) -> dict[str, Any]:
    """Return the declaration of the column `name`, which a part of a date becomes."""
    fields = {"name": name, "auxiliary": date.auxiliary, "label": date.label and f"{date.label} ({part.noun})"}
    if part.values:
        return {**fields, "type": ColumnType.CATEGORY, "values": part.values}
    if part is DatePart.ELAPSED and date.max is not None:
        return {**fields, "min": date.min, "max": str(Decimal(date.max) + 1)}  # The last year has months too.
    return {**fields, "min": date.min, "max": date.max}


def _slopes(node: Node, derived: Mapping[str, dict[str, float]]) -> dict[str, float]:
    """For each column of the file, the most by which the node's value changes if that column changes by 1."""
    if node.operation == "column":
        return derived.get(node.text, {node.text: 1.0})
    if node.type.kind in (ValueKind.CONDITION, ValueKind.CATEGORY):
        return {}

    argument_slopes = [_slopes(argument, derived) for argument in node.arguments]
    names = {name for by_column in argument_slopes for name in by_column}
    if node.operation in ("if", "min", "max", "abs", "negative", "same", "+", "-"):
        slopes = {}
        for name in names:
            column_slopes = [by_column.get(name, 0) for by_column in argument_slopes]
            slopes[name] = sum(column_slopes) if node.operation in ("+", "-") else max(column_slopes)
        return slopes

    # Of the other operations, only a multiplication or division by a constant has a bounded slope.
    factor = _constant_factor(node)
    return {name: argument_slopes[0].get(name, 1) * factor for name in names}


def _constant_factor(node: Node) -> float:
    """The magnitude of the factor if the node multiplies or divides by a constant other than 0; otherwise infinity."""
    if node.operation not in ("*", "/") or node.arguments[-1].operation != "constant":
        return math.inf
    constant = abs(node.arguments[-1].constants[0])
    if not constant:
        return math.inf
    return constant if node.operation == "*" else 1 / constant


def _expression_types(columns: Sequence[ColumnSpec]) -> dict[str, Type]:
    kinds = {
        ColumnType.NUMBER: ValueKind.NUMBER,
        ColumnType.CATEGORY: ValueKind.CATEGORY,
        ColumnType.DATE: ValueKind.DATE,
    }
    return {
        column.name: Type(kinds[column.type], tuple(column.values or ())) for column in columns if not column.is_text
    }


def _field_error(field: str, problem: object) -> BrokenConstraintsError:
    return BrokenConstraintsError([f"spec.{field}: {problem}"])


def _validated[Model: SpecModel](model: type[Model], field: str, fields: Mapping[str, Any]) -> Model:
    """Validate `fields` as `model`. Raises BrokenConstraintsError, which blames the field `field` of the spec."""
    try:
        return model.model_validate(fields)
    except ValidationError as error:
        raise _field_error(field, error.errors()[0]["msg"].removeprefix("Value error, ")) from None


CONSTRAINTS: tuple[Constraint, ...] = (
    require((has("derived") | has("where")).implies(has("table")), "spec.derived and spec.where require spec.table"),
)
