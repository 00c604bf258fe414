"""Reads tables whose columns have types: DataFrames and Parquet."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc

from metisfl.arithmetic import ceil_div
from metisfl_reader.cells import BOOLEANS, IMPOSSIBLE_DATE, Cells, ReaderArguments, Sheet, decoded
from metisfl_reader.errors import TableError, decoding, shown

_PARQUET = b"PAR1"
CELL_BYTES = 8
_SAMPLE_ROWS = 100
_NO_PARTITION = "__HIVE_DEFAULT_PARTITION__"
_PLAIN_NUMBER = re.compile(r"-?(0|[1-9]\d{0,14})(\.\d+)?")


def read_frame(frame: Any, request: ReaderArguments) -> Sheet:
    """Return the cells of a pandas DataFrame. Raises TableError."""
    sheet = sheet_of(frame)
    request.check(sheet.headings)
    return sheet


def sheet_of(frame: Any) -> Sheet:
    """Return the cells of a pandas DataFrame, whatever its headings are."""
    # A named index becomes a column.
    if any(name is not None and name not in frame.columns for name in frame.index.names):
        frame = frame.reset_index()
    columns = [_cells(series) for _, series in frame.items()]
    return Sheet(list(map(str, frame.columns)), columns, np.arange(len(frame)) + 1)


def _cells(series: Any) -> Cells:
    """Convert a pandas Series to cells. Numbers and booleans are kept as numbers, and never turned into text."""
    is_boolean = series.dtype.kind == "b"
    if is_boolean or series.dtype.kind in "iuf":
        fits_float32 = series.dtype.kind == "f" and series.dtype.itemsize <= 4
        numbers = series.to_numpy(np.float32 if fits_float32 else np.float64, na_value=np.nan, copy=True)
        return Cells(pa.repeat("", len(series)), numbers, BOOLEANS if is_boolean else {})
    if isinstance(series.dtype, pd.StringDtype):
        return Cells(pa.array(series, pa.large_string()).fill_null(""))
    if isinstance(series.dtype, pd.CategoricalDtype) and not series.hasnans:
        return _cells(series.cat.categories.to_series()).take(series.cat.codes.to_numpy())
    return Cells.of(series.astype(object).where(series.notna(), None).tolist())


def is_parquet(content: bytes) -> bool:
    return content.startswith(_PARQUET + b"\x15") or (content.startswith(_PARQUET) and content.endswith(_PARQUET))


def read_parquet(content: bytes, request: ReaderArguments) -> Sheet:
    """Read the content of a Parquet file. Raises TableError."""
    with decoding("a Parquet file"):
        frame, unreadable = _join_parts([(pa.BufferReader(content), {})], request)
    return replace(read_frame(frame, request), unreadable=unreadable)


def read_parquet_pieces(path: Path, request: ReaderArguments, piece_bytes: int) -> Iterator[tuple[Sheet, bool]] | None:
    """Return a Parquet file in pieces of equal size, each with whether it is the last. Raises TableError.

    Returns None if the file fits into one piece, or if it stores a named index as a range, which pieces would lose.
    """
    import pyarrow.parquet as pq

    with decoding("a Parquet file"), pq.ParquetFile(path) as file:
        rows = file.metadata.num_rows
        count = ceil_div(rows * file.metadata.num_columns * CELL_BYTES, piece_bytes)
        if count < 2 or not set(_headings(file.schema_arrow)) <= set(file.schema_arrow.names):
            return None

    def pieces() -> Iterator[tuple[Sheet, bool]]:
        rows_before = 0
        with decoding("a Parquet file"), pq.ParquetFile(path, pre_buffer=False, buffer_size=piece_bytes) as file:
            for batch in file.iter_batches(ceil_div(rows, count), use_threads=False):
                table, unreadable = _legible(_with_floats(pa.Table.from_batches([batch])))
                sheet = read_frame(table.to_pandas(), request)
                sheet = replace(sheet, rows=sheet.rows + rows_before, unreadable=unreadable)
                rows_before += len(batch)
                yield sheet, rows_before == rows

    return pieces()


def read_parts(folder: Path, request: ReaderArguments) -> Sheet:
    """Read a folder of Parquet files, as Spark and Arrow write it. Folders such as ward=3 are columns. Raises
    TableError."""
    if (folder / "_delta_log").exists() or (folder / ".hoodie").exists():
        raise TableError("it is a Delta or Hudi table, whose files also hold deleted rows; export it as Parquet")
    parts = []
    for path in sorted(folder.rglob("*")):
        steps = path.relative_to(folder).parts
        is_hidden = any(step.startswith((".", "_")) and "=" not in step for step in steps)
        if path.is_file() and not is_hidden:
            with path.open("rb") as file:
                if file.read(len(_PARQUET)) != _PARQUET:
                    raise TableError(f"it is a folder, and {shown('/'.join(steps))} is no Parquet file; name the table")
            pairs = (step.split("=", 1) for step in steps[:-1] if "=" in step)
            parts.append((path, {unquote(name): unquote(value) for name, value in pairs}))
    if not parts:
        raise TableError("it is a folder without Parquet files; name the table's file")
    with decoding("a folder of Parquet files"):
        frame, unreadable = _join_parts(parts, request)
    return replace(read_frame(frame, request), unreadable=unreadable)


def _join_parts(parts: Sequence[tuple[Any, Mapping[str, str]]], request: ReaderArguments) -> tuple[Any, dict[str, str]]:
    """Join Parquet files into one DataFrame, and return it with `Sheet.unreadable`. Each file comes with the values
    that its path gives to further columns."""
    import pyarrow.parquet as pq

    # Check the size and the headings of all parts before any rows are read.
    size = 0.0
    expected_names: set[str] = set()
    for source, partition in parts:
        file = pq.ParquetFile(source)
        size += _unpacked_size(file, request)
        request.options.check_size(size)
        part_names = {*_headings(file.schema_arrow), *partition}
        expected_names = expected_names or part_names
        if differing := part_names ^ expected_names:
            raise TableError(f"only some of its parts have the column {shown(min(differing))}; export them again")
    request.check(list(dict.fromkeys([*_headings(file.schema_arrow), *partition])))

    tables = [_with_floats(pq.ParquetFile(source).read()) for source, _ in parts]
    whole = tables[0] if len(tables) == 1 else pa.concat_tables(tables, promote_options="permissive")
    whole, unreadable = _legible(whole)
    frame = whole.to_pandas()

    # Add the columns whose values are in the paths.
    _, first_partition = parts[0]
    for name in first_partition:
        if name not in frame.columns:
            values = np.array([_partition_value(partition[name]) for _, partition in parts], object)
            frame[name] = np.repeat(values, list(map(len, tables)))
    return frame, unreadable


def _unpacked_size(file: Any, request: ReaderArguments) -> float:
    """Estimate a Parquet file's size in memory. A repeated text is stored once, so the stored sizes are compared with
    those of the first rows."""
    metadata = file.metadata
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    size = max(metadata.num_rows * metadata.num_columns * CELL_BYTES, sum(group.total_byte_size for group in groups))
    request.options.check_size(size)

    sample = next(file.iter_batches(_SAMPLE_ROWS), None) if metadata.num_rows else None
    if sample is None:
        return float(size)
    decoded_columns = (
        column.dictionary_decode() if pa.types.is_dictionary(column.type) else column for column in sample.columns
    )
    row_bytes = sum(column.nbytes for column in decoded_columns) / len(sample)
    return float(max(size, row_bytes * metadata.num_rows))


def _headings(schema: Any) -> list[str]:
    """Return the headings of a Parquet file. pandas stores an index as a column, or in the metadata if it is a
    range."""
    index_columns = (schema.pandas_metadata or {}).get("index_columns", ())
    range_names = [index["name"] for index in index_columns if isinstance(index, dict)]
    indices = [str(name) for name in range_names if name is not None and name not in schema.names]
    return [*indices, *(name for name in schema.names if not name.startswith("__index_level_"))]


def _partition_value(text: str) -> float | str | None:
    """Return the value in a folder's name such as ward=3: a number, a text, or None if it is missing."""
    if text == _NO_PARTITION:
        return None
    return float(text) if _PLAIN_NUMBER.fullmatch(text) else text


def _with_floats(table: Any) -> Any:
    """Return an Arrow table with its decimal columns converted to float64."""
    for index, column in enumerate(table.schema):
        if pa.types.is_decimal(column.type):
            # Arrow's direct cast does not always give the nearest float.
            table = table.set_column(index, column.name, table[index].cast(pa.string()).cast(pa.float64()))
    return table


def _legible(table: Any) -> tuple[Any, dict[str, str]]:
    """Replace impossible dates and invalid texts, on which pandas or Arrow would fail.

    Returns the table, and the reason for each column that is now unreadable (`Sheet.unreadable`).
    """
    unreadable = {}
    for index, (name, column) in enumerate(zip(table.column_names, table.columns, strict=True)):
        try:
            column.validate(full=True)
            if pa.types.is_temporal(column.type):
                # This raises if the earliest or the latest value is no valid date.
                list(map(str, pc.min_max(column).as_py().values()))
        except pa.ArrowNotImplementedError:
            continue
        except ValueError, OverflowError:
            if pa.types.is_temporal(column.type):
                unreadable[name] = IMPOSSIBLE_DATE
                column = column.cast(pa.int32() if column.type.bit_width == 32 else pa.int64())
            else:
                stored = column.cast(pa.large_binary()).to_pylist()
                column = pa.array([None if text is None else decoded(text) for text in stored], pa.large_string())
            table = table.set_column(index, name, column)
    return table, unreadable
