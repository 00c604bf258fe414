"""Files of texts are often tab-separated and never quoted, so a quotation mark at the beginning is part of the text."""

import pytest

from metisfl.spec.table import ColumnSpec
from metisfl_reader import pieces
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import read_pieces, read_rows
from metisfl_site.offers.table_jobs.site_copy import copy_columns

COLUMNS = [ColumnSpec(name="text", type="Text"), ColumnSpec(name="stars")]
UNQUOTED = {"table.quotes": "none"}
TEXTS = ['"Good" is too weak', '"never closed', "plain, with a comma", 'a ""b"" \\', '"whole"', 'it has 5"'] * 20


def file_of(folder, texts, end="\n"):
    lines = ["name\ttext\tstars", *(f"P{row}\t{text}\t{row % 5}" for row, text in enumerate(texts))]
    (file := folder / "reviews.tsv").write_text(end.join(lines))
    return file


def texts_of(file, parameters):
    parts = read_pieces(file, COLUMNS, FileOptions().overridden_by(parameters), pytest.fail)
    return [text for part in parts for text in part.columns["text"]]


@pytest.mark.parametrize("piece_bytes", [100, 100_000])
@pytest.mark.parametrize("end", ["\n", "\t\n"])
def test_each_line_is_a_row_with_its_quotation_marks(tmp_path, monkeypatch, piece_bytes, end):
    monkeypatch.setattr(pieces, "PIECE_BYTES", piece_bytes)
    assert texts_of(file_of(tmp_path, TEXTS, end), UNQUOTED) == TEXTS


@pytest.mark.parametrize("texts", [TEXTS, ['"never closed', "plain"], ['"never closed', *["plain " * 100] * 300]])
def test_the_refusal_names_the_parameter(tmp_path, texts):
    with pytest.raises(TableError, match=r"set parameter table\.quotes=none"):
        texts_of(file_of(tmp_path, texts), {})


def test_rows_that_two_quotation_marks_join_cause_a_warning(tmp_path):
    warnings = []
    read_rows(
        file_of(tmp_path, ["fine", '"never closed', "plain", 'it has 5"']), COLUMNS, FileOptions(), warnings.append
    )
    assert "table.quotes=none" in warnings[0]


def test_a_quoted_text_can_have_several_lines(tmp_path):
    assert texts_of(file_of(tmp_path, ['"Dear ""Ann"",\nthanks"', "plain"]), {}) == ['Dear "Ann",\nthanks', "plain"]


def test_the_copy_of_the_allowed_columns_has_the_same_texts(tmp_path):
    parameters = {"data": str(file_of(tmp_path, TEXTS)), **UNQUOTED}
    given = copy_columns(parameters, ["text", "stars"], str(tmp_path / "copy"))
    assert texts_of(given["data"], given) == TEXTS
