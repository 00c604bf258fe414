"""What a site can say about its file where the file itself is ambiguous, or differs from `spec.table`."""

import codecs
import math
import re
import shlex
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from functools import cached_property
from typing import Any, Self
from zoneinfo import ZoneInfo

from metisfl_reader.errors import TableError

PREFIX = "table."
ARROW = "->"
"""The sign between a site's spelling and the declared value. Values such as <=50K rule out an equals sign."""

YES_NO_PAIRS = (("no", "yes"), ("false", "true"), ("n", "y"), ("0", "1"))
"""Spellings of the same two values. A new project declares the first of them that any file has."""

_CONVERSIONS = ("factor", "offset")
_COLUMN_OPTIONS = ("missing", "heading", "values", "decimal", "labels", "dates", "timezone", *_CONVERSIONS)
_EVALUATE_ON = "evaluateOn"
"""An option of evaluators, which applies after the file is read."""

_HARMLESS = ("limit", "summaries", _EVALUATE_ON)
"""Options that cannot drop or change a row or a value because of its content. The first two only decide whether a file
is refused, and the last chooses between all rows and the held-out ones."""

_MAX_KEY = 45
"""Parameters of a Federation have names of at most 63 characters."""


@dataclass(frozen=True)
class ColumnOptions:
    """The options of the column that is declared as `name`. Raises TableError for invalid values."""

    name: str
    missing: Sequence[str] = ()
    """Markers of missing values in this column. They win over declared values."""

    heading: str | None = None
    """Its heading in the site's file."""

    values: Mapping[str, str] = field(default_factory=dict)
    """The declared value for each of the site's spellings."""

    decimal: str | None = None
    labels: str | None = None
    """"use" reads the value labels of Stata and SPSS, and "ignore" the codes."""

    dates: str | None = None
    timezone: str | None = None

    factor: float = 1.0
    offset: float = 0.0
    """A number x in the file is read as x · factor + offset. Both may be given as texts such as "5/9"."""

    def __post_init__(self) -> None:
        for option in _CONVERSIONS:
            object.__setattr__(self, option, _number(getattr(self, option), f"{PREFIX}{option}.{self.name}"))
        if not self.factor:
            raise TableError(f"{PREFIX}factor.{self.name} must not be 0")
        if self.dates is not None:
            date_pattern(self.dates)
        if self.timezone is not None:
            time_zone(self.timezone)
        if self.labels not in (None, "use", "ignore"):
            raise TableError(f"{PREFIX}labels.{self.name} is '{self.labels}'; it must be use or ignore")
        _check_decimal(self.decimal, f"{PREFIX}decimal.{self.name}")
        object.__setattr__(self, "missing", _items(self.missing))
        pairs = _pairs(self.values)
        is_malformed = any(len(pair) != 2 for pair in pairs)
        if is_malformed or len({str(pair[0]).strip() for pair in pairs}) < len(pairs):
            form = f"m{ARROW}male|f{ARROW}female"
            raise TableError(f"{PREFIX}values.{self.name} must name each spelling once, in the form '{form}'")
        object.__setattr__(
            self, "values", {str(spelling).strip(): str(declared).strip() for spelling, declared in pairs}
        )

    @property
    def converts(self) -> bool:
        return (self.factor, self.offset) != (1, 0)

    def parameter(self, option: str, value: str) -> str:
        """Return the parameter that sets an option of this column, quoted for a shell, for advice in a message."""
        setting = f"{PREFIX}{option}.{column_key(self.name)}={value}"
        return f"parameter '{setting}'" if option == "decimal" else f"parameter {shlex.quote(setting)}"

    def missing_advice(self, marker: str) -> str:
        """Return a sentence on how to declare `marker` as missing; empty if a parameter cannot express the marker."""
        if "|" in marker or not marker.isprintable() or len(marker) > _MAX_KEY:
            return ""
        return f". If it means a missing value, set {self.parameter('missing', '|'.join([*self.missing, marker]))}"


@dataclass(frozen=True)
class FileOptions:
    """The options of a file. Each is detected if it is None. Raises TableError for invalid values."""

    decimal: str | None = None
    """"." or ","."""

    separator: str | None = None
    encoding: str | None = None
    sheet: str | None = None
    missing: Sequence[str] = ()
    """Further markers of missing values in all columns, such as "-999"."""

    names: Sequence[str] = ()
    """The names of all columns of a CSV file or workbook that has no headings."""

    summaries: str = "refuse"
    """With "none", no row is taken for a total or a mean."""

    limit: float = 4
    """The largest size of the unpacked table, in GiB."""

    columns: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """By name, the options of single columns: ColumnOptions, or a mapping with its fields."""

    dates: str | None = None
    """The format of dates, such as DD.MM.YYYY, M/D/YYYY or DDMMMYYYY. YYYY-MM-DD is always accepted."""

    timezone: str | None = None
    """The site's time zone, such as Europe/Berlin, to which times with an offset are converted."""

    quotes: str = "double"
    """With "none", a quotation mark in a CSV file is an ordinary character, and each line is a row."""

    def __post_init__(self) -> None:
        if self.dates is not None:
            date_pattern(self.dates)
        if self.timezone is not None:
            time_zone(self.timezone)
        _check_decimal(self.decimal, f"{PREFIX}decimal")
        if self.separator is not None and (len(self.separator.encode()) != 1 or self.separator in '"\r\n'):
            raise TableError(f"{PREFIX}separator is '{self.separator}'; it must be one character, such as ';'")
        try:
            codecs.lookup(self.encoding or "utf-8")
        except LookupError:
            raise TableError(f"{PREFIX}encoding is '{self.encoding}', which is not a known encoding") from None
        if self.quotes not in ("double", "none"):
            raise TableError(f"{PREFIX}quotes is '{self.quotes}'; it must be double or none")
        if self.summaries not in ("refuse", "none"):
            raise TableError(f"{PREFIX}summaries is '{self.summaries}'; it must be refuse or none")
        if not re.fullmatch(r"\d{1,9}(\.\d+)?", str(self.limit)):
            raise TableError(f"{PREFIX}limit is '{self.limit}'; it must be a number of GiB, such as 8")

        # Convert the texts of parameters to the types of the fields.
        has_commas = isinstance(self.names, str) and "|" not in self.names
        object.__setattr__(self, "limit", float(self.limit))
        object.__setattr__(self, "missing", _items(self.missing))
        object.__setattr__(self, "names", _items(self.names, "," if has_commas else "|"))
        columns = {}
        for name, given in self.columns.items():
            column = given if isinstance(given, ColumnOptions) else ColumnOptions(name, **given)
            columns[column_key(column.name)] = column
        object.__setattr__(self, "columns", columns)

    @property
    def is_quoted(self) -> bool:
        return self.quotes != "none"

    def of(self, name: str) -> ColumnOptions:
        """Return the options of a declared column."""
        if name not in self._by_name:
            options: ColumnOptions | None = self.columns.get(column_key(name))
            self._by_name[name] = ColumnOptions(name) if options is None else replace(options, name=name)
        return self._by_name[name]

    @cached_property
    def _by_name(self) -> dict[str, ColumnOptions]:
        """The results of `of`, which would otherwise take much of the time for predicting a single row."""
        return {}

    def overridden_by(self, parameters: Mapping[str, str]) -> Self:
        """Return these options with a learner's parameters applied, such as `table.decimal` and
        `table.missing.chol`."""
        file_options = [option_field.name for option_field in fields(self) if option_field.name != "columns"]
        overridden = self
        for key, text in parameters.items():
            if not key.startswith(PREFIX) or key == PREFIX + _EVALUATE_ON:
                continue
            option, _, column = key.removeprefix(PREFIX).partition(".")
            change: dict[str, Any] = {option: text}
            if option not in (_COLUMN_OPTIONS if column else file_options):
                listed = ", ".join([*file_options, *(f"{name}.COLUMN" for name in _COLUMN_OPTIONS)])
                raise TableError(f"there is no parameter {key}; those of tables are {listed}")

            if column:
                column_options = replace(overridden.of(column), **change)
                change = {"columns": {**overridden.columns, column_key(column): column_options}}
            overridden = replace(overridden, **change)
        return overridden

    def check_size(self, size: float) -> None:
        """Raise TableError if `size`, the bytes of the unpacked table, is beyond the limit."""
        if size > self.limit * 2**30:
            raise TableError(
                f"it takes about {size / 2**30:.3g} GiB when it is unpacked, and the limit is {self.limit:g} GiB. Save "
                f"only the declared columns. If the learner has several times this much memory, raise {PREFIX}limit"
            )


def column_key(name: str) -> str:
    """Return a column's name in the name of a parameter, where a Federation allows only some characters."""
    from metisfl.spec.table import comparable  # Learners without a table start faster without pydantic.

    plain = comparable(name).replace(" ", "_")
    if re.fullmatch(rf"[a-z0-9._-]{{1,{_MAX_KEY}}}", plain):
        return plain

    # Keep the allowed words, and add a checksum that tells such names apart. With its underscore, it has 9 characters.
    words = re.findall("[a-z0-9]+", plain[: _MAX_KEY - 9])
    return "_".join([*words, f"{zlib.crc32(plain.encode()):08x}"])


def could_filter(parameters: Iterable[str], own: Collection[str]) -> list[str]:
    """Return those of a federation's `parameters` that could drop or change rows or values. `own` are the site's, which
    override them. An option counts unless it is known to be harmless, so a new one counts, too."""
    return [key for key, option in _options(parameters, own) if option not in _HARMLESS]


def could_convert(parameters: Iterable[str], own: Collection[str]) -> list[str]:
    """Return those of a federation's `parameters` that change the unit of a column."""
    return [key for key, option in _options(parameters, own) if option.partition(".")[0] in _CONVERSIONS]


def could_rename(parameters: Iterable[str], own: Collection[str]) -> list[str]:
    """Return those of a federation's `parameters` that could change which cells a column's name stands for.

    Columns without headings are found by their position, which also depends on the sheet and the separator.
    """
    by_position = f"{PREFIX}names" in own
    return [key for key, option in _options(parameters, own) if by_position or "." in option or option == "names"]


def _options(parameters: Iterable[str], own: Collection[str]) -> list[tuple[str, str]]:
    """Return the name and the option of each table parameter that the site has not overridden in `own`."""
    return [(key, key.removeprefix(PREFIX)) for key in parameters if key.startswith(PREFIX) and key not in own]


def date_pattern(form: str) -> re.Pattern[str]:
    """Return the pattern of dates in a format such as DD.MM.YYYY. It matches lower case, has the groups Y, M and D, and
    allows a time, which is the group `time`. Raises TableError."""
    parts = re.findall(r"YYYY|M{1,3}|D{1,2}|.", form.strip().upper())
    fields = [part[0] for part in parts if part[0].isalnum()]
    if sorted(fields) != ["D", "M", "Y"] or "YYYY" not in parts:
        raise TableError(f"{PREFIX}dates is '{form}'; it must have DD, MM or MMM, and YYYY, such as DD.MM.YYYY")
    if re.fullmatch("YYYY-D+-MM?", "".join(parts)):
        raise TableError(f"{PREFIX}dates is '{form}', which cannot be told from YYYY-MM-DD; convert the dates")

    # Without separators, 2020111 would have two readings.
    digits = r"\d\d?" if len(parts) > 4 or "MMM" in parts else r"\d\d"
    widths = {"YYYY": r"\d{4}", "MMM": "[a-z]{3,9}"}
    groups = []
    for part in parts:
        if part[0].isalnum():
            groups.append(f"(?P<{part[0]}>{widths.get(part, digits)})")
        else:
            groups.append(re.escape(part))
    return re.compile("".join(groups) + r"(?P<time>(,? |[t:])\d\d?:\d\d[-+:.,\d apmz]*(utc|gmt)?)?", re.ASCII)


def time_zone(name: str) -> ZoneInfo:
    """Return the time zone with this name in the IANA database. Raises TableError."""
    # On Linux, this name stands for the zone of the machine, which may be another one at the next start.
    if name != "localtime":
        with suppress(LookupError, ValueError, OSError):
            return ZoneInfo(name)
    raise TableError(
        f"{PREFIX}timezone is '{name}'; it must be the name of a time zone, such as Europe/Berlin or UTC. If it is "
        "one, install the Python package tzdata"
    )


def _check_decimal(decimal: str | None, parameter: str) -> None:
    if decimal not in (None, ".", ","):
        raise TableError(f"{parameter} is '{decimal}'; it must be a point or a comma")


def _number(given: object, parameter: str) -> float:
    """Return the value of a number or of a quotient of two. Raises TableError."""
    dividend, slash, divisor = str(given).partition("/")
    with suppress(ValueError, ZeroDivisionError):
        if math.isfinite(number := float(dividend) / float(divisor if slash else 1)):
            return number
    raise TableError(f"{parameter} is '{given}'; it must be a number with a decimal point, or a quotient such as 5/9")


def respelling(pair: Sequence[str], declared: Sequence[str]) -> str:
    """Return the value of `table.values.COLUMN` that maps one spelling of no and yes to another."""
    return "|".join(map(ARROW.join, zip(pair, declared, strict=True)))


def _pairs(given: Any) -> list[Any]:
    """Return the items of a mapping, or of a text such as "m->male|f->female"."""
    if isinstance(given, str):
        return [item.split(ARROW, 1) for item in _items(given)]
    return list(given.items())


def _items(given: Any, separator: str = "|") -> tuple[str, ...]:
    """Return a setting as a tuple of stripped texts, from a text with separators, a collection or a single value."""
    if isinstance(given, str):
        given = given.split(separator) if given else ()
    if not isinstance(given, Iterable):
        given = [given]
    return tuple(str(item).strip() for item in given)
