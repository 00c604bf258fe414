"""Turns a caller's data into objects that mean the same in another process and in another working folder."""

import json
import os
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from metisfl.host.extras import TABLES, lacking
from metisfl.text import listed
from metisfl_driver.prediction import PredictionError

if TYPE_CHECKING:
    from metisfl_reader.cells import Sheet


@dataclass(frozen=True)
class GivenPath(os.PathLike[str]):
    """A path that can be opened from any working folder. As a text, it stays as the caller has written it."""

    text: str
    folder: Path
    """The working folder of the caller."""

    def __str__(self) -> str:
        return self.text

    def __fspath__(self) -> str:
        return self.text if Path.cwd() == self.folder else str(self.absolute)

    @property
    def absolute(self) -> Path:
        return self.folder / self.text

    def as_given(self, name: str) -> str:
        """Return a name that contains the opened path, such as that of a file below it, in the caller's spelling."""
        opened, given = Path(self), Path(self.text)
        if not given.parts:
            return name.removeprefix(f"{opened}{os.sep}")
        return name.replace(str(opened), str(given), 1)


@dataclass(frozen=True)
class Examples:
    """Rows from memory. Unlike in a file, each of them is an example, even if it is empty or looks like a total."""

    sheet: Sheet
    name: str
    omitted: Collection[str] = ()
    """The keys that some of the records lack."""


@dataclass(frozen=True)
class Texts:
    """Texts from memory, for a predictor with a tokenizer. A language model also takes conversations."""

    texts: Sequence[Any]


type GivenData = "GivenPath | list[GivenPath] | Sheet | Examples | Texts | None"
"""None stands for data of a type that no model reads."""


def given_data(data: Any, *, keeps_rows: bool = False) -> GivenData:
    """Convert the argument `data` of `predict`. Raises PredictionError.

    Unless `keeps_rows` is true, a DataFrame is read like a file, without its empty rows and its notes.
    """
    if isinstance(data, str | os.PathLike):
        return GivenPath(os.fspath(data), Path.cwd())
    if _is_of_pandas(data, "DataFrame"):
        sheet = _sheet_of_frame(data)
        return Examples(sheet, "the data frame") if keeps_rows else sheet
    if _is_record(data):
        return _examples_of([data], "the record")
    if isinstance(data, list | tuple):
        if all(isinstance(each, str | os.PathLike) for each in data):
            return [GivenPath(os.fspath(path), Path.cwd()) for path in data]
        if all(map(_is_record, data)):
            return _examples_of(data, "the list of records")
    return None


def given_texts(data: Any, inputs: Mapping[str, Mapping[str, Any]], *, has_tokenizer: bool) -> GivenData:
    """Convert a list, an array or a Series of texts, for a model with these `inputs`. Raises PredictionError.

    Returns None for other data, and for a model that reads no texts.
    """
    columns = [name for name, declared in inputs.items() if declared["type"] == "Text"]
    if columns and isinstance(data, str) and not os.path.exists(data):  # noqa: PTH110 - Path raises for a long text
        raise PredictionError(f"there is no file {data[:200]!r}; to predict one text, pass it in a list or a record")
    # A Series with the names of columns as its index is a record.
    is_series = _is_of_pandas(data, "Series") and not any(name in data.index for name in inputs)
    is_list = isinstance(data, list | tuple) or (isinstance(data, np.ndarray) and data.ndim == 1)
    if not (columns or has_tokenizer) or not (is_list or is_series) or not any(isinstance(each, str) for each in data):
        return None
    if has_tokenizer and not inputs:
        return Texts([each if isinstance(each, str) else "" for each in data])
    if len(inputs) > 1:
        raise PredictionError(f"this model reads the columns {listed(map(repr, inputs))}, so pass records with these")
    return _examples_of([{columns[0]: text} for text in data], "the list of texts")


def given_conversations(data: Any) -> GivenData:
    """Convert the data for a language model: a path, or else prompts, records or lists of messages."""
    if isinstance(data, str) and not os.path.exists(data):  # noqa: PTH110 - Path raises for a long text
        raise PredictionError(f"there is no file {data[:200]!r}; to answer one prompt, pass it in a list")
    if _is_of_pandas(data, "DataFrame"):
        return Texts(json.loads(data.to_json(orient="records")))
    items = [data] if isinstance(data, Mapping) else data
    if isinstance(items, str) or not isinstance(items, Iterable):
        return given_data(data)
    items = list(items)
    if any(isinstance(each, os.PathLike) for each in items):
        return given_data(items)
    is_one_conversation = all(isinstance(each, Mapping) and "role" in each for each in items)
    return Texts([items] if is_one_conversation else items)


def paths_of(data: GivenData) -> list[Path]:
    """Return the absolute paths of the files and folders in the data."""
    items = data if isinstance(data, list) else [data]
    return [item.absolute for item in items if isinstance(item, GivenPath)]


def _is_of_pandas(data: Any, name: str) -> bool:
    # A caller that has not imported pandas has none of its objects.
    kind = getattr(sys.modules.get("pandas"), name, None)
    return kind is not None and isinstance(data, kind)


def _is_record(data: Any) -> bool:
    """Return whether this is a mapping or a Series with one value for each column, and not with whole columns."""
    if not isinstance(data, Mapping) and not _is_of_pandas(data, "Series"):
        return False
    values = [value for _, value in data.items()]
    return not values or not all(isinstance(value, list | tuple) or getattr(value, "ndim", 0) for value in values)


def _require_tables() -> None:
    if "metisfl_reader.cells" not in sys.modules and (problem := lacking("tables", *TABLES)):
        raise PredictionError(f"reading a table {problem}")


def _sheet_of_frame(frame: Any) -> Sheet:
    _require_tables()
    from metisfl_reader.frames import sheet_of

    sheet = sheet_of(frame)
    # Arrow would send the whole column of which a frame is a slice.
    return replace(sheet, columns=[cells.take(np.arange(len(frame))) for cells in sheet.columns])


def _examples_of(records: Sequence[Any], name: str) -> Examples:
    _require_tables()
    import pandas as pd

    from metisfl_reader.cells import Cells, Sheet

    def cell(value: Any) -> Any:
        if value is pd.NA or value is pd.NaT:
            return None
        return value.value if isinstance(value, Enum) else value

    rows = [{str(key): cell(value) for key, value in record.items()} for record in records]
    headings = list(dict.fromkeys(key for row in rows for key in row))
    try:
        columns = [Cells.of([row.get(heading) for row in rows]) for heading in headings]
    except (OverflowError, UnicodeError) as error:
        raise PredictionError(f"{name} has a value that cannot be read: {error}") from None
    omitted = [heading for heading in headings if any(heading not in row for row in rows)]
    return Examples(Sheet(headings, columns, np.arange(len(rows)) + 1), name, omitted)
