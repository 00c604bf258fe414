"""`spec.table`: the columns of the learners' tables, and how they become a model's inputs."""

import datetime
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterator
from decimal import Decimal
from enum import StrEnum
from functools import lru_cache
from itertools import groupby
from typing import Annotated, Any, Self

from pydantic import Field, StringConstraints, field_serializer, field_validator, model_validator

from metisfl.spec.conditions import Json, equals, has, one_of, twins
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import SignedDecimalString, SpecModel

MAX_COLUMNS = 500
MAX_VALUES = 200
MAX_VALUES_IN_ALL = 5000
MAX_LISTED = 22_000
MAX_LISTED_BYTES = 400_000
MAX_TEXT = 100
"""With these limits, the declaration and a learner's counts each fit into one message. MAX_COLUMNS limits the entries
of `columns`, and MAX_LISTED their `names`."""

MAX_BUCKETS = 262_144
"""The counts of three times so many buckets fit into one message."""

MIN_TEXTS = 3
"""The default of `text.minTexts` for hashed words, and the lowest value that an external site accepts by default."""

Text = Annotated[str, StringConstraints(min_length=1, max_length=MAX_TEXT)]

_INVISIBLE = dict.fromkeys(map(ord, "\ufeff\u200b\u200e\u200f\u00ad"))


@lru_cache(4096)  # The same headings are compared again for each row that a service predicts.
def comparable(name: str) -> str:
    """Normalise a name for comparison: ignore case, invisible characters and extra spaces, and treat underscores as
    spaces.
    """
    if not name.isascii():
        name = unicodedata.normalize("NFKC", name).translate(_INVISIBLE)
    return " ".join(name.casefold().replace("_", " ").split())


class ColumnType(StrEnum):
    NUMBER = "Number"
    CATEGORY = "Category"
    DATE = "Date"
    TEXT = "Text"


class DatePart(StrEnum):
    HOUR = "Hour"
    WEEKDAY = "Weekday"
    MONTH = "Month"
    YEAR = "Year"
    ELAPSED = "Elapsed"

    @property
    def values(self) -> list[str] | None:
        """The values of the category that this part becomes; None if it becomes a number."""
        return _PART_VALUES.get(self)

    def name_in(self, date: str) -> str:
        """Return the name of the column that this part of the column `date` becomes."""
        return f"{date}_{self.lower()}"

    @property
    def noun(self) -> str:
        """What sentences call this part."""
        return "elapsed time" if self is DatePart.ELAPSED else self.lower()


_PART_VALUES = {
    DatePart.HOUR: [str(hour) for hour in range(24)],
    DatePart.WEEKDAY: ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"],
    DatePart.MONTH: ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"],
}


class StatisticsMode(StrEnum):
    BEFORE_TRAINING = "BeforeTraining"
    ONLY = "Only"
    PRIVATE = "Private"
    DISABLED = "Disabled"


class Scaling(StrEnum):
    STANDARD = "Standard"
    RANGE = "Range"
    NONE = "None"


class RowChoice(StrEnum):
    AVAILABLE = "Available"
    COMPLETE = "Complete"


class ColumnSpec(SpecModel):
    """A column that every learner's table has."""

    name: Text
    """The column's heading in the sites' files. Case and surrounding spaces do not matter."""

    type: ColumnType = ColumnType.NUMBER
    """Number: becomes one input of the model. Category: becomes one input for each of its values. Date:
    only its parts and expressions are used, such as a difference in days. Files have YYYY-MM-DD, or the format in the
    site's parameter table.dates. Text: free text, which table.text turns into inputs. It has no statistics, and
    expressions cannot read it."""

    parts: Annotated[list[DatePart], Field(min_length=1, max_length=len(DatePart))] | None = None
    """Date: each part becomes a column with a name such as NAME_hour, in local time. Hour (0 to 23), Weekday (Mon to
    Sun) and Month (Jan to Dec) are categories. Year is a number, to which min and max apply. Elapsed, only for the
    column of table.time, is the year with its months as a fraction. It stops at the last month before heldOutFrom."""

    min: SignedDecimalString | None = None
    """Number: a table with a smaller value is refused. Bounds reveal wrong units, and codes such as -999."""

    max: SignedDecimalString | None = None
    """Number: a table with a larger value is refused."""

    detection_limits: bool | None = None
    """Number: if true, a result beyond a limit of measurement, such as <3 or >1000, is read as that limit. This
    understates the column's spread, and can bias an analysis. Otherwise, a table with such a cell is refused."""

    missing_indicator: bool | None = None
    """Number: whether the model gets a further input, which is 1 where the value is missing. By default,
    table.missingIndicators decides."""

    names: Annotated[list[Text], Field(min_length=1, max_length=MAX_LISTED)] | None = None
    """Number: the headings of many columns, such as genes, which this entry declares together. Its other fields apply
    to each of them, and its name is then no heading. Their statistics show no histograms or quantiles."""

    values: Annotated[list[Text], Field(min_length=1, max_length=MAX_VALUES_IN_ALL)] | None = None
    """Category: all possible values. A table with another value is refused, unless the field other is set. You must
    declare them, because values collected from the tables could identify people."""

    other: Text | None = None
    """Category: the one of its values that also stands for all values that are not declared, such as rare ones. Unless
    its policy has table.otherValues, an external site also takes this value for those that fewer than minCount of its
    persons have, and refuses the column as a target, in expressions and in analyses."""

    label: Text | None = None
    """What the tables and figures of analyses call the column. Default: its name."""

    unit: Text | None = None
    """Shown after the label, such as mmHg. No value is converted."""

    value_labels: Annotated[dict[Text, Text], Field(max_length=MAX_VALUES)] | None = None
    """Category: what the tables and figures of analyses call coded values, such as {"0": Female, "1": Male}."""

    auxiliary: bool | None = None
    """If true, only the expressions in spec.derived and where read the column. It is not an input of the model, and has
    no statistics."""

    optional: bool | None = None
    """If true, a site's file may lack the column, and all its values then count as missing. Use this with a derived
    column to combine columns that sites record differently."""

    @property
    def is_number(self) -> bool:
        return self.type is ColumnType.NUMBER

    @property
    def is_text(self) -> bool:
        return self.type is ColumnType.TEXT

    @property
    def is_hidden(self) -> bool:
        """Whether statistics and features lack this column, because it is auxiliary, a date or a text."""
        return bool(self.auxiliary) or self.type in (ColumnType.DATE, ColumnType.TEXT)

    @property
    def is_plain(self) -> bool:
        """Whether the column is not hidden, and declares neither `auxiliary` nor `optional`."""
        return self.auxiliary is None and self.optional is None and not self.is_hidden

    @property
    def named_parts(self) -> dict[str, DatePart]:
        """The parts of a date, by the names of the columns that they become."""
        return {part.name_in(self.name): part for part in self.parts or ()}

    @model_validator(mode="after")
    def _is_consistent(self) -> Self:
        if self.names and (not self.is_number or self.label):
            raise ValueError(f"column '{self.name}' has names, so it must have the type Number, and no label")
        if (self.detection_limits or self.missing_indicator) and not self.is_number:
            raise ValueError(f"column '{self.name}': detectionLimits and missingIndicator require the type Number")
        if self.other is not None and self.other not in (self.values or ()):
            raise ValueError(f"column '{self.name}': other is '{self.other}', which is not one of its values")
        if self.parts and (duplicates := _repeated(list(self.parts))):
            raise ValueError(f"column '{self.name}' has the part {duplicates[0]} twice")
        if self.parts and all(part.values for part in self.parts) and (self.min or self.max):
            raise ValueError(f"column '{self.name}': the min and max of a date are years, and require the part Year")
        if self.min is not None and self.max is not None and Decimal(self.min) >= Decimal(self.max):
            raise ValueError(f"column '{self.name}': min must be less than max")
        duplicates = _repeated([value.strip() for value in self.values or ()])
        if duplicates:
            raise ValueError(f"column '{self.name}' has the value '{duplicates[0]}' twice")
        unknown = [value for value in self.value_labels or () if value not in (self.values or ())]
        if unknown:
            raise ValueError(f"column '{self.name}': valueLabels has '{unknown[0]}', which is not one of its values")
        return self


class ListedColumn(ColumnSpec):
    """One of the `names` of the entry `entry`.

    `TableSpec.columns` has these instead of the entry, so that policies, readers and statistics see every column. They
    become one entry again when the table is serialised.
    """

    entry: str


def _listed_columns(entry: ColumnSpec) -> Iterator[ListedColumn]:
    first = ListedColumn(**dict(entry, names=None), entry=entry.name)
    return (first.model_copy(update={"name": name}) for name in entry.names or ())


def _as_entries(columns: list[Any]) -> list[Any]:
    """Return the columns with each run of `ListedColumn` as the entry that declares them."""
    entries = []
    for entry, grouped in groupby(columns, lambda column: column.entry if isinstance(column, ListedColumn) else None):
        run = list(grouped)
        if entry is None:
            entries += run
        else:
            shared = {field: value for field, value in run[0] if field != "entry"}
            entries.append(ColumnSpec(**shared | {"name": entry, "names": [column.name for column in run]}))
    return entries


class TimeSpec(SpecModel):
    """Divides the rows of all sites at one date."""

    column: Text
    """Name of one of the columns, which has the type Date, or else has years. Rows without a date are not used."""

    month: Text | None = None
    """If column has years: the name of a column with months, from 1 to 12 or in English. Default: January."""

    day: Text | None = None
    """With month: the name of a column with the days of the month. Default: the first."""

    held_out_from: Annotated[str, StringConstraints(pattern=r"^[0-9]{4}-[0-9]{2}-[0-9]{2}$", max_length=10)]
    """A date as YYYY-MM-DD. Only rows before that day are trained on, and only the others are held out."""

    @property
    def columns(self) -> list[str]:
        """The names of the columns that together give the date."""
        return [name for name in (self.column, self.month, self.day) if name is not None]

    @property
    def label(self) -> str:
        """What messages call the date, such as year/month."""
        return "/".join(self.columns)

    @property
    def first_day(self) -> datetime.date:
        """The first day whose rows can be held out."""
        return datetime.date.fromisoformat(self.held_out_from)

    @model_validator(mode="after")
    def _is_date(self) -> Self:
        if self.day is not None and self.month is None:
            raise ValueError("day requires month")
        try:
            self.first_day  # noqa: B018 - raises if there is no such day
        except ValueError:
            raise ValueError(f"heldOutFrom is {self.held_out_from}, which is not a date as YYYY-MM-DD") from None
        return self


class TextEncoding(StrEnum):
    TF_IDF = "TfIdf"
    TF = "Tf"
    RAW = "Raw"


class TextSpec(SpecModel):
    """How the columns of type Text become inputs. A row's texts are joined in the order of these columns. The trained
    model can show which words it has learned from, even with masks. A site with a policy must allow texts with
    table.texts."""

    encoding: TextEncoding = TextEncoding.TF_IDF
    """TfIdf: words, pairs of words and pieces of words are hashed into buckets, and common buckets get less weight. For
    this, each site sends how many of its texts use each bucket, masked if updates are. Tf: the same without these
    weights and counts, which is less accurate. Raw: the learner's code gets the texts, for its own tokenizer."""

    buckets: Annotated[int, Field(ge=16, le=MAX_BUCKETS)] = 32_768
    """Number of buckets for each of the three kinds of terms, unless the encoding is Raw."""

    min_texts: Annotated[int, Field(ge=1, le=1_000_000)] | None = None
    """Each learner drops the words and pairs that fewer of its different training texts use, or with table.person fewer
    of its persons. They then affect neither the counts nor the model. Default: 3, which hides most names and costs some
    accuracy, or 1 with encoding Raw or differential privacy."""

    frozen_encoder: bool | None = None
    """Raw: if true, the learners train only a linear head on the features of a frozen encoder, and stop if their code
    would send other tensors. Otherwise, only external sites with table.fineTuning train more than the head."""

    @property
    def min_texts_or_default(self) -> int:
        return self.min_texts or (1 if self.encoding is TextEncoding.RAW else MIN_TEXTS)

    @property
    def all_buckets(self) -> int:
        """The number of buckets for words, pairs and pieces together."""
        return 3 * self.buckets

    @model_validator(mode="after")
    def _fits_encoding(self) -> Self:
        if self.encoding is TextEncoding.RAW and self.min_texts_or_default > 1:
            raise ValueError("minTexts requires hashed words; with encoding Raw, the model reads every word")
        if self.frozen_encoder and self.encoding is not TextEncoding.RAW:
            raise ValueError("frozenEncoder requires encoding Raw")
        return self


class TableSpec(SpecModel):
    """The table that each learner reads with context.table(). The declared columns are found by name, and a file's
    other columns are ignored."""

    columns: Annotated[
        list[ColumnSpec],
        Field(
            min_length=1,
            max_length=MAX_COLUMNS,
            json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
        ),
    ]
    """The columns, in the order of the model's inputs. `metisfl table schema FILE` drafts them."""

    target: Text | None = None
    """Name of the column to predict, which may be a derived one. It is not an input, and is not scaled."""

    event: Text | None = None
    """Name of a column that makes the target a survival time: 1 if the event happened at that time, and 0 if the row
    was censored. Of a category with two values, the second is the event. It is not an input."""

    person: Text | None = None
    """Name of a column that identifies the person of each row. Do not list it in columns. A person's rows are held out
    together, even after they were edited. The column's values never leave the site."""

    copies_together: bool | None = None
    """If true, only the declared columns decide whether a row is held out, and rows that agree in them stay on one
    side. Do not set it if the columns have so few values that rows agree by chance. Otherwise, all cells of a row
    decide, and its copies can be on both sides. With person or time, these decide instead."""

    subgroups: Annotated[list[Text], Field(min_length=1, max_length=10)] | None = None
    """Names of categories, such as sex, for whose values the result's metrics are also reported. They may be derived
    or auxiliary, and have up to 50 values in all. An external site's policy must allow this with subgroups."""

    time: TimeSpec | None = None
    """Holds out the latest rows, so that the metrics describe a forecast. With person, only the later rows of held-out
    persons and the earlier rows of the others are used. A site with a policy must allow this with table.splitByTime."""

    text: TextSpec | None = None

    scaling: Scaling = Scaling.STANDARD
    """How numeric columns are scaled. Standard: by the mean and the standard deviation of all learners' training rows.
    Range: from min and max to -1 and 1. None: not at all."""

    statistics: StatisticsMode = StatisticsMode.BEFORE_TRAINING
    """BeforeTraining: learners add up counts, means and histograms of their training rows, and missing values of
    numeric columns are filled with the mean. Only: the federation collects these statistics and ends without training.
    Disabled: no statistics are collected, and missing values are filled with the midpoint of min and max. Private: for
    privacy.differentialPrivacy; learners add noise to means, deviations and counts, which costs a tenth of the budget,
    and clip values to min and max."""

    missing_indicators: bool | None = None
    """If true, the model gets an indicator of missing values for each numeric input whose statistics show at least
    minCount missing and minCount present values. With masks, minContributors sites must have each kind. With statistics
    Private or Disabled, only the columns that set missingIndicator get one."""

    min_count: Annotated[int, Field(ge=1, le=1_000_000)] = 11
    """Smallest count above 0 that the statistics show. A learner that has fewer values in a column contributes nothing
    to the statistics of that column."""

    analysed_rows: RowChoice | None = None
    """For analyses. Available, the default: each analysis leaves out the rows that lack a value that it needs.
    Complete: all analyses use the same rows, those with a value in every column that any analysis reads. Use Complete
    if a site's policy refuses analyses whose sets of rows differ by only a few rows."""

    @property
    def has_complete_rows(self) -> bool:
        return self.analysed_rows is RowChoice.COMPLETE

    @property
    def has_statistics(self) -> bool:
        return self.statistics is not StatisticsMode.DISABLED

    @property
    def counts_buckets(self) -> bool:
        """Whether the sites add up how many texts use each bucket."""
        return self.text is not None and self.text.encoding is TextEncoding.TF_IDF

    @property
    def is_private(self) -> bool:
        return self.statistics is StatisticsMode.PRIVATE

    @property
    def inputs(self) -> list[ColumnSpec]:
        """All columns except the target and the event."""
        outcomes = self.outcomes
        return [column for column in self.columns if column.name not in outcomes]

    @property
    def indicator_candidates(self) -> list[str]:
        """The names of the numeric inputs whose statistics decide whether they get an indicator of missing values."""
        if not self.missing_indicators:
            return []
        return [column.name for column in self.inputs if column.is_number and column.missing_indicator is None]

    @property
    def outcomes(self) -> list[str]:
        """The names of the target and of the event, as far as they are set."""
        return [name for name in (self.target, self.event) if name is not None]

    @property
    def target_column(self) -> ColumnSpec | None:
        return next((column for column in self.columns if column.name == self.target), None)

    def with_default_min_texts(self, min_texts: int) -> Self:
        """Return the table with this `text.minTexts` if its texts omit the field, which still counts as omitted."""
        text = self.text
        if text is None or ("min_texts" in text.model_fields_set and text.min_texts is not None):
            return self
        fields = {**dict(text), "min_texts": min_texts}
        decided = TextSpec.model_construct(text.model_fields_set - {"min_texts"}, **fields)
        return self.model_copy(update={"text": decided})

    def for_sites(self) -> Self:
        """Return the table without `valueLabels`. Only results need them, so sites do not get or approve them."""
        columns = [
            column if column.value_labels is None else column.model_copy(update={"value_labels": None})
            for column in self.columns
        ]
        return self.model_copy(update={"columns": columns})

    @field_validator("columns", mode="wrap")
    @classmethod
    def _with_listed_columns(cls, given: Any, validate: Callable[[Any], list[ColumnSpec]]) -> list[ColumnSpec]:
        entries = validate(_as_entries(given) if isinstance(given, list) else given)
        if duplicates := _repeated([entry.name for entry in entries if entry.names]):
            raise ValueError(f"two entries are named '{duplicates[0]}'")
        names = [name for entry in entries for name in entry.names or ()]
        size = len("".join(names).encode())
        if len(names) > MAX_LISTED or size > MAX_LISTED_BYTES:
            raise ValueError(
                f"the entries have {len(names)} names of {size} bytes in all, and at most {MAX_LISTED} names of "
                f"{MAX_LISTED_BYTES} bytes are allowed; declare fewer columns, or shorten their headings"
            )
        return [column for entry in entries for column in (_listed_columns(entry) if entry.names else [entry])]

    @field_serializer("columns", mode="wrap")
    def _with_entries(self, columns: list[ColumnSpec], serialise: Callable[[Any], Any]) -> Any:
        return serialise(_as_entries(columns))

    @model_validator(mode="after")
    def _is_consistent(self) -> Self:
        # As CEL rules, these would exceed the API server's cost limit. The operator reports them instead.
        names = [comparable(column.name) for column in self.columns]
        if duplicates := _repeated(names):
            raise ValueError(f"two columns are named '{duplicates[0]}'; case and surrounding spaces do not matter")
        if self.person is not None and comparable(self.person) in names:
            raise ValueError(f"person '{self.person}' is one of the columns, whose values leave the site")
        entries = {column.entry for column in self.columns if isinstance(column, ListedColumn)}
        if taken := entries & {*self.outcomes, *(column.name for column in self.columns)}:
            raise ValueError(f"'{min(taken)}' has names, so no column, target or event may have its name")
        value_count = sum(len(column.values or ()) for column in self.columns)
        if value_count > MAX_VALUES_IN_ALL:
            raise ValueError(
                f"the columns have {value_count} values in all, and at most {MAX_VALUES_IN_ALL} are allowed"
            )
        return self


def _repeated(names: list[str]) -> list[str]:
    return [name for name, count in Counter(names).items() if count > 1]


def _fields_fit_type(column: Json) -> bool:
    """Return whether a column has `values` exactly if it is a Category, `parts` only if it is a Date, and `min` or
    `max` only if it is a Number or has parts."""
    if "parts" in column:
        return column["type"] == ColumnType.DATE and "values" not in column
    if column["type"] == ColumnType.NUMBER:
        return "values" not in column
    if "min" in column or "max" in column:
        return False
    if column["type"] == ColumnType.CATEGORY:
        return "values" in column
    return "values" not in column


def _target_is_declared(table: Json) -> bool:
    return "target" not in table or any(column["name"] == table["target"] for column in table["columns"])


def _is_survival(table: Json) -> bool:
    """Return whether the target is a time, which has no values, and the event another column with none or two."""
    columns = {column["name"]: column for column in table["columns"]}
    time = columns.get(table.get("target"))
    event = columns.get(table["event"])
    if time is None or event is None or time is event:
        return False
    return "values" not in time and ("values" not in event or len(event["values"]) == 2)


def _has_bounds(table: Json) -> bool:
    """Return whether every numeric input declares its min and max."""
    outcomes = (table.get("target"), table.get("event"))
    for column in table["columns"]:
        is_input = column["name"] not in outcomes and not column.get("auxiliary")
        is_bounded = "min" in column and "max" in column
        if is_input and column["type"] == ColumnType.NUMBER and not is_bounded:
            return False
    return True


_HAS_BOUNDS = twins(
    _has_bounds,
    "self.columns.all(c, has(c.values) || (has(self.target) && c.name == self.target) || "
    "(has(self.event) && c.name == self.event) || (has(c.min) && has(c.max)) || "
    "(has(c.type) && c.type in ['Date', 'Text']) || (has(c.auxiliary) && c.auxiliary))",
)

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec", "table"),
        message="a column of type Category needs values and has no min or max; a column of type Number must not set "
        "the field values; a column of type Date has no values, and has min or max only with parts; no other type has "
        "parts; a column of type Text has none of these",
        holds=lambda table: all(map(_fields_fit_type, table["columns"])),
        cel="self.columns.all(c, has(c.parts) ? has(c.type) && c.type == 'Date' && !has(c.values) : "
        "!has(c.type) || c.type == 'Number' ? !has(c.values) : "
        "has(c.values) == (c.type == 'Category') && !has(c.min) && !has(c.max))",
    ),
    Constraint(
        path=("spec",),
        message="table.target must be the name of one of the columns",
        holds=lambda spec: "derived" in spec or _target_is_declared(spec.get("table", {})),
        cel="has(self.derived) || !has(self.table) || !has(self.table.target) || "
        "self.table.columns.exists(c, c.name == self.table.target)",
    ),
    Constraint(
        path=("spec",),
        message="table.event requires a target of type Number, and must name another column: a Number, or a Category "
        "with two values",
        holds=lambda spec: "derived" in spec or "event" not in spec.get("table", {}) or _is_survival(spec["table"]),
        cel="has(self.derived) || !has(self.table) || !has(self.table.event) || "
        "(has(self.table.target) && self.table.event != self.table.target && "
        "self.table.columns.exists(c, c.name == self.table.target && !has(c.values)) && "
        "self.table.columns.exists(c, c.name == self.table.event && (!has(c.values) || size(c.values) == 2)))",
    ),
    require(
        ~(equals("scaling", Scaling.STANDARD) & equals("statistics", StatisticsMode.DISABLED)),
        "scaling Standard, the default, requires statistics; with statistics Disabled, set scaling to Range or None",
        ("spec", "table"),
    ),
    require(
        (has("privacy.differentialPrivacy") & has("table")).implies(
            one_of("table.statistics", (StatisticsMode.DISABLED, StatisticsMode.PRIVATE))
        ),
        "privacy.differentialPrivacy requires table.statistics Disabled or Private: other modes release exact "
        "statistics, without noise; declare min and max for the numeric columns, and set table.statistics to Private",
    ),
    require(has("table.analysedRows").implies(has("analyses")), "table.analysedRows requires spec.analyses"),
    require(
        has("table.time").implies(~has("analyses")),
        "table.time cannot be combined with spec.analyses; choose the rows of a period with where",
    ),
    require(
        has("table.copiesTogether").implies(~has("analyses")),
        "table.copiesTogether cannot be combined with spec.analyses",
    ),
    require(has("table.text").implies(~has("analyses")), "table.text cannot be combined with spec.analyses"),
    require(
        (has("text") & equals("text.encoding", TextEncoding.TF_IDF)).implies(
            equals("statistics", StatisticsMode.BEFORE_TRAINING)
        ),
        "text.encoding TfIdf, the default, requires statistics BeforeTraining; with other statistics, set it to Tf",
        ("spec", "table"),
    ),
    require(
        equals("scaling", Scaling.RANGE).implies(_HAS_BOUNDS),
        "scaling Range requires min and max for every column of type Number, except the target, and for every date "
        "with the part Year",
        ("spec", "table"),
    ),
    require(
        equals("statistics", StatisticsMode.PRIVATE).implies(_HAS_BOUNDS),
        "statistics Private requires min and max for every column of type Number, except the target, and for every "
        "date with the part Year",
        ("spec", "table"),
    ),
)
