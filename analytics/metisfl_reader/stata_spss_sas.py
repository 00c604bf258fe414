"""Reads the files of Stata, SPSS and SAS, with pyreadstat."""

import codecs
import io
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np

from metisfl.host.extras import lacking
from metisfl_reader import sas_transport
from metisfl_reader.cells import IMPOSSIBLE_DATE, ReaderArguments, Sheet, decoded
from metisfl_reader.errors import TableError, decoding
from metisfl_reader.frames import CELL_BYTES, read_frame
from metisfl_reader.options import PREFIX

_BYTES = "ISO-8859-1"
"""This encoding gives each byte the character of the same number."""

_Read = Callable[..., tuple[Any, Any]]


class Package(NamedTuple):
    """The file format of a statistics package."""

    name: str
    beginning: bytes
    """A regular expression that matches the beginning of a file."""

    reader: str
    """The name of the function of pyreadstat that reads the format."""


_PACKAGES = (
    Package("Stata", rb"<stata_dta>|[\x68-\x73][\x01\x02]\x01", "read_dta"),
    Package("SPSS", rb"\$FL[23]@", "read_sav"),
    Package("SAS", rb"\x00{12}\xc2\xea\x81\x60", "read_sas7bdat"),
    Package("SAS transport", rb"HEADER RECORD\*{7}LIB", "read_xport"),
)


def package_of(content: bytes) -> Package | None:
    """Recognise a file's format; None if it is that of no package. Raises TableError for the packages' formats that are
    not read."""
    if content.startswith(b"**COMPRESSED** **COMPRESSED**"):
        raise TableError("it is a SAS file of PROC CPORT; save it as .sas7bdat, or as .xpt with the XPORT engine")
    if b"ASCII SPSS PORT FILE" in content[:200]:
        raise TableError("it is an SPSS portable file (.por); save it as .sav")
    return next((package for package in _PACKAGES if re.match(package.beginning, content)), None)


def read_package(content: bytes, package: Package, request: ReaderArguments) -> Sheet:
    """Read a file in a package's format. Values that the file defines as missing are missing. Raises TableError."""
    if problem := lacking("tables", "pyreadstat"):
        raise TableError(f"it is a {package.name} file, and reading it {problem}")
    import pyreadstat

    def read(**options: Any) -> tuple[Any, Any]:
        frame_and_metadata: tuple[Any, Any] = getattr(pyreadstat, package.reader)(io.BytesIO(content), **options)
        return frame_and_metadata

    with decoding(f"a {package.name} file, so it may be cut off or damaged"):
        is_transport = package.reader == "read_xport"
        if is_transport:
            sas_transport.check_members(content)
        _, metadata = read(metadataonly=True, encoding=_BYTES)
        request.options.check_size((metadata.number_rows or 0) * metadata.number_columns * CELL_BYTES)
        if is_transport:
            sas_transport.check_end(content, sum(metadata.variable_storage_width.values()))
        if all(map(str.isascii, metadata.column_names)):
            request.check(metadata.column_names)

        try:
            sheet = _sheet(*read(encoding=request.options.encoding), request, str)
        except TableError:
            raise
        except Exception:  # noqa: BLE001 - one text or date fails the whole file, with errors of many types
            sheet = _read_leniently(read, request)
    if len(sheet.rows) < (metadata.number_rows or 0):
        raise TableError(f"it is cut off after {len(sheet.rows)} of {metadata.number_rows} rows; copy it again")
    return sheet


def _sheet(frame: Any, metadata: Any, request: ReaderArguments, text_of: Callable[[str], str]) -> Sheet:
    """Convert what pyreadstat has read to a sheet. `text_of` converts the headings and the labels."""
    float32_names = [name for name, kind in metadata.readstat_variable_types.items() if kind == "float"]
    frame = frame.astype({name: np.float32 for name in float32_names if frame[name].dtype.kind == "f"})
    sheet = read_frame(frame.rename(columns=text_of), request)

    # Add the value labels to each column.
    columns = []
    for name, cells in zip(frame.columns, sheet.columns, strict=True):
        is_text = metadata.readstat_variable_types[name] == "string"
        labels = {}
        for code, label in metadata.variable_value_labels.get(name, {}).items():
            # The labels of Stata's missing values, such as .a, have letters as their codes.
            if isinstance(code, str) == is_text:
                key = text_of(code) if is_text else code
                labels[key] = text_of(label)
        columns.append(replace(cells, labels=labels))
    return replace(sheet, columns=columns)


def _read_leniently(read: _Read, request: ReaderArguments) -> Sheet:
    """Read a file on which the normal reader has failed.

    Each text is decoded on its own, and columns with impossible dates stay numbers. Every column is kept, because a row
    of totals can have its label in any of them.
    """
    frame, metadata = read(encoding=_BYTES, disable_datetime_conversion=True)
    encoding = request.options.encoding or _own_encoding(read)
    in_other_encoding: list[str] = []

    def text_of(text: str) -> str:
        """Decode a text that was read as bytes. Adds the first that is not in `encoding` to `in_other_encoding`."""
        stored_bytes = text.encode(_BYTES)
        decoded_text = decoded(stored_bytes, encoding)
        if not in_other_encoding and decoded_text.encode(encoding, "replace") != stored_bytes and not text.isascii():
            in_other_encoding.append(decoded_text)
        return decoded_text

    text_names = [name for name, kind in metadata.readstat_variable_types.items() if kind == "string"]
    for name in text_names:
        frame[name] = frame[name].map(text_of, na_action="ignore")

    numeric_names = [name for name in frame.columns if name not in text_names]
    converted = _with_dates(read, numeric_names)
    for name, values in converted.items():
        frame[name] = values

    sheet = _sheet(frame, metadata, request, text_of)
    if in_other_encoding:
        request.log(f"texts that are not {encoding} are read as Windows-1252; {PREFIX}encoding names another encoding")
    unreadable = {text_of(name): IMPOSSIBLE_DATE for name in numeric_names if name not in converted}
    return replace(sheet, unreadable=unreadable)


def _own_encoding(read: _Read) -> str:
    """Return the encoding that the file declares, or else UTF-8."""
    # This fails if a heading or a label is not in that encoding, or if Python does not know it.
    with suppress(Exception):
        return codecs.lookup(read(metadataonly=True)[1].file_encoding).name
    return "utf-8"


def _with_dates(read: _Read, names: Sequence[str]) -> dict[str, Any]:
    """Read these columns with their dates converted, leaving out those with an impossible date.

    If reading fails, each half of the columns is tried separately, which finds the faulty ones in a few passes.
    """
    if not names:
        return {}
    try:
        return dict(read(encoding=_BYTES, usecols=list(names))[0].items())
    except OverflowError, ValueError:
        half = len(names) // 2
        if not half:
            return {}
        return _with_dates(read, names[:half]) | _with_dates(read, names[half:])
