"""Writes predictions: as a CSV file, as lines for people, or as columns in memory."""

import codecs
import shutil
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from os import PathLike
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, TextIO

import numpy as np
from numpy.typing import NDArray

from metisfl.display.formatting import printable
from metisfl.host.files import replacing
from metisfl.tables.csv_writing import BYTE_ORDER_MARK, csv_lines, csv_lines_of_columns
from metisfl_driver.prediction import PredictionError
from metisfl_driver.prediction.models import Batch, Description, prediction_headings

_FIRST_HEADINGS = (b'"row",', b'"example",')


def check_output(file: Path, data: Any) -> None:
    """Raise PredictionError unless predictions may be written to `file`. They only replace earlier predictions."""
    if file.suffix.lower() in (".xlsx", ".parquet", ".json"):
        raise PredictionError(f"{file}: predictions are written as CSV, so choose a name that ends with .csv")
    try:
        if not file.parent.is_dir():
            raise PredictionError(f"{file} cannot be written: the folder {file.parent} does not exist")
        if not file.exists():
            return
        if not file.is_file():
            raise PredictionError(f"{file} is not a file; name a CSV file for the predictions")
        if isinstance(data, str | PathLike) and Path(data).exists() and file.samefile(data):
            raise PredictionError(f"{file} is the table itself; write the predictions to another file")
        with file.open("rb") as opened:
            headings = opened.readline(1 << 20).removeprefix(codecs.BOM_UTF8)
    except OSError as error:
        raise PredictionError(f"{file} cannot be written: {error.strerror or error}") from error
    if headings and not (headings.startswith(_FIRST_HEADINGS) and b',"prediction"' in headings):
        raise PredictionError(f"{file} exists, and holds no predictions; remove it, or choose another name")


def write_csv(batches: Iterable[Batch], classes: Sequence[str], file: Path) -> int:
    """Write all predictions to `file`, or leave it unchanged. Returns their number. Raises PredictionError."""
    count = 0
    headings: list[str] = []
    is_ascii = True
    try:
        # Only the last row decides whether the file begins with a byte order mark.
        with TemporaryFile(dir=file.parent) as lines:
            for batch in batches:
                columns = _columns(batch, classes)
                text = "" if headings else csv_lines([columns])
                headings = headings or list(columns)
                text += csv_lines_of_columns(_in_order(columns, headings))
                # The name of a file can contain surrogates.
                lines.write(text.encode(errors="replace"))
                is_ascii = is_ascii and text.isascii()
                count += len(batch.outputs)
            lines.seek(0)
            with replacing(file.resolve()) as output:
                output.write(b"" if is_ascii else BYTE_ORDER_MARK.encode())
                shutil.copyfileobj(lines, output)
    except OSError as error:
        raise PredictionError(f"{file} cannot be written: {error.strerror or error}") from error
    return count


def write_lines(batches: Iterable[Batch], classes: Sequence[str], stream: TextIO) -> int:
    """Write a line such as `row 2: benign with probability 0.93` for each prediction, and return their number."""
    count = 0
    for batch in batches:
        heading, names = next(iter(batch.identifiers.items()))
        prefix = "row " if heading == "row" else ""
        if classes:
            pairs = zip(batch.predicted, batch.outputs, strict=True)
            texts = [f"{classes[index]} with probability {output[index]:.2f}" for index, output in pairs]
        else:
            texts = [output if isinstance(output, str) else f"{output:.6g}" for output in batch.outputs]
        for name, text in zip(names, texts, strict=True):
            # The further lines of a language model's answer are indented.
            first, *further = text.expandtabs(4).split("\n") if batch.outputs.dtype == object else [text]
            stream.write("\n    ".join(map(printable, [f"{prefix}{name}: {first}", *further])) + "\n")
        count += len(names)
    return count


def collect(batches: Iterable[Batch], classes: Sequence[str]) -> dict[str, NDArray[Any]]:
    """Return the columns that `write_csv` would write."""
    parts: dict[str, list[NDArray[Any]]] = defaultdict(list)
    for batch in batches:
        columns = _columns(batch, classes)
        headings = list(parts or columns)
        for heading, values in zip(headings, _in_order(columns, headings), strict=True):
            parts[heading].append(np.array(values, object if isinstance(values[0], str) else None))
    return {heading: np.concatenate(arrays) for heading, arrays in parts.items()}


def with_labels(columns: dict[str, NDArray[Any]], model: Description, data: Any) -> dict[str, NDArray[Any]]:
    """Give the predicted classes, and the true ones if they were copied, the type that they have in the data."""
    target = model.target
    has_texts = target in getattr(data, "columns", ()) and any(isinstance(cell, str) for cell in data[target])
    if has_texts or list(model.labels) == list(model.classes):
        return columns
    labels = {name.lower(): label for name, label in zip(model.classes, model.labels, strict=True)}
    labels = {f"{label:{form}}": label for label in model.labels for form in (".15g", ".1f")} | labels | {"": np.nan}
    typed = dict(columns)
    for heading in columns.keys() & {"prediction", target}:
        with suppress(KeyError):  # The table has other spellings, which stay as they are.
            typed[heading] = np.array([labels[text.lower()] for text in columns[heading]])
    return typed


def _columns(batch: Batch, classes: Sequence[str]) -> dict[str, Any]:
    predictions: list[Any] = [batch.outputs]
    if classes:
        predictions = [[classes[index] for index in batch.predicted.tolist()], *batch.outputs.T]
    return {**batch.identifiers, **dict(zip(prediction_headings(classes), predictions, strict=True))}


def _in_order(columns: dict[str, Any], headings: Sequence[str]) -> list[Any]:
    """Return the columns with these headings. One that could not be copied from this piece of a table is empty."""
    return [columns.get(heading, [""] * len(columns["prediction"])) for heading in headings]
