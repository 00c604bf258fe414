"""Opens a table in any supported format. The format is recognised by the content, not by the name."""

import gzip
import io
import zipfile
from pathlib import Path, PurePosixPath
from typing import Any

import pandas as pd

from metisfl.text import listed
from metisfl_reader import frames, stata_spss_sas
from metisfl_reader.cells import ReaderArguments, Sheet
from metisfl_reader.delimited import read_delimited
from metisfl_reader.errors import TableError, decoding, shown
from metisfl_reader.json_records import is_json, read_json
from metisfl_reader.options import FileOptions
from metisfl_reader.workbooks import read_workbook

GZIP = b"\x1f\x8b"
_ZIP = b"PK\x03\x04"
_OLD_EXCEL = b"\xd0\xcf\x11\xe0"
_MAX_PACKINGS = 2
_STEP_BYTES = 32 << 20
_HEAD_BYTES = 4096
_LARGE_HEAD_BYTES = 2 << 20
_WORKBOOK_FACTOR = 4
"""A byte of a workbook's XML counts this many times towards the limit, because its cells become Python objects."""


def open_sheet(source: Any, request: ReaderArguments) -> Sheet:
    """Read the cells of `source`, which is a path, a pandas DataFrame or its cells. Raises TableError."""
    if isinstance(source, Sheet):
        request.check(source.headings)
        return source.without_empty_rows()
    if isinstance(source, pd.DataFrame):
        return frames.read_frame(source, request).without_empty_rows()
    path = Path(source)
    try:
        if path.is_dir():
            return frames.read_parts(path, request).without_empty_rows()
        request.options.check_size(path.stat().st_size)
        if path.is_file() and path.stat().st_size > _LARGE_HEAD_BYTES:
            with path.open("rb") as file:
                if is_text(file.read(_LARGE_HEAD_BYTES)):  # Its bytes need not be in memory beside its cells.
                    file.seek(0)
                    return read_delimited(file, request).without_empty_rows()
        content = path.read_bytes()
    except OSError as error:
        raise TableError(f"it cannot be opened: {error.strerror}") from None
    return _read_content(content, request, packings=0).without_empty_rows()


def is_text(head: bytes) -> bool:
    """Return whether a file with this beginning is read as delimited text. Raises TableError."""
    is_packed = head.startswith((_OLD_EXCEL, GZIP, _ZIP))
    return not (is_packed or frames.is_parquet(head) or is_json(head)) and stata_spss_sas.package_of(head) is None


def _read_content(content: bytes, request: ReaderArguments, packings: int) -> Sheet:
    """Read a table with the reader for its format. `packings` is the number of archives that were already unpacked."""
    if packings > _MAX_PACKINGS:
        raise TableError("it is an archive within archives; unpack it")
    if content.startswith(_OLD_EXCEL):
        raise TableError("it is a workbook with a password or in the old format .xls; save it as .xlsx or CSV")
    if content.startswith(GZIP):
        return _read_content(_gunzipped(content, request.options), request, packings + 1)
    if content.startswith(_ZIP):
        member = _unzipped(content, request.options)
        return read_workbook(content, request) if member is None else _read_content(member, request, packings + 1)
    if frames.is_parquet(content):
        return frames.read_parquet(content, request)
    if (package := stata_spss_sas.package_of(content)) is not None:
        return stata_spss_sas.read_package(content, package, request)
    return read_json(content, request) if is_json(content) else read_delimited(io.BytesIO(content), request)


def _gunzipped(content: bytes, options: FileOptions) -> bytes:
    """Unpack a gzip file within the size limit. gzip stores no reliable size, so the size is estimated from the part
    that is unpacked."""
    packed = io.BytesIO(content)
    pieces = []
    with decoding("a gzip file"), gzip.GzipFile(fileobj=packed) as file:
        while piece := file.read(_STEP_BYTES):
            pieces.append(piece)
            unpacked_bytes = sum(map(len, pieces))
            options.check_size(unpacked_bytes * len(content) / packed.tell())
    return b"".join(pieces)


def _unzipped(content: bytes, options: FileOptions) -> bytes | None:
    """Return the content of the only file in the archive; None if the archive is a workbook."""
    with decoding("an Excel workbook (.xlsx) or a zip file"), zipfile.ZipFile(io.BytesIO(content)) as archive:
        names = archive.namelist()
        if "mimetype" in names or "xl/workbook.bin" in names:
            raise TableError("it is a spreadsheet in a format such as .ods or .xlsb; save it as .xlsx or CSV")
        if "[Content_Types].xml" in names:
            if "xl/workbook.xml" in names and _is_strict(archive):
                raise TableError("it is a Strict Open XML Spreadsheet; save it as an Excel Workbook (.xlsx) or CSV")
            parts = (member for member in archive.infolist() if not member.filename.startswith("xl/media/"))
            options.check_size(_WORKBOOK_FACTOR * sum(member.file_size for member in parts))
            return None

        # macOS adds a hidden file for each file.
        files = [member for member in archive.infolist() if not member.is_dir()]
        files = [member for member in files if not PurePosixPath(member.filename).name.startswith(".")]
        if len(files) != 1:
            file_names = listed((shown(member.filename) for member in files), 3) or "none"
            raise TableError(f"it is a zip file with {len(files)} files ({file_names}); unpack it, and name the table")
        is_encrypted = files[0].flag_bits & 1
        if is_encrypted:
            raise TableError("it is a zip file with a password; unpack it")
        options.check_size(files[0].file_size)
        with archive.open(files[0]) as file:
            return file.read(files[0].file_size + 1)  # With a size, no more is unpacked than the archive declares.


def _is_strict(workbook: zipfile.ZipFile) -> bool:
    """Return whether a workbook is in the Strict variant of the format, in which openpyxl finds no sheets."""
    with workbook.open("xl/workbook.xml") as file:
        return b"//purl.oclc.org/ooxml/spreadsheetml/main" in file.read(_HEAD_BYTES)
