"""The encodings of CSV and JSON files, and the limit on their lines and cells."""

import json

import pytest

from metisfl_reader import delimited
from metisfl_reader.cells import ReaderArguments
from metisfl_reader.errors import TableError
from metisfl_reader.files import open_sheet
from metisfl_reader.options import FileOptions
from metisfl_reader.pieces import open_pieces

LIMIT = 16_000_000
WESTERN = ["Größe", "años", "AÇÃO", "5 €", "m²", "é", "µg/l", "1\xa0234", "“x”"]


@pytest.fixture
def read(tmp_path):
    def cells(content, reader=open_sheet, **options):
        (tmp_path / "table").write_bytes(content)
        return reader(tmp_path / "table", ReaderArguments(["a", "b"], FileOptions(**options), len, print, print))

    return cells


@pytest.mark.parametrize("encoding", ["cp1252", "utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_short_western_files_are_read_rightly(read, encoding):
    for word in WESTERN:
        assert read(f"a,b\r\n1,{word}\r\n".encode(encoding)).row(0) == ["1", word]
        assert read(json.dumps({"a": 1, "b": word}, ensure_ascii=False).encode(encoding)).row(0) == ["1", word]


@pytest.mark.parametrize(("encoding", "word"), [("cp1251", "Ђорђе Ѓ"), ("cp932", "男性、女性"), ("gbk", "男性")])
def test_another_encoding_is_only_needed_for_the_columns_that_use_it(read, encoding, word):
    content = f"a,b\n1,{word}\n".encode(encoding)
    assert read(content).row(0)[0] == "1"
    assert read(content, encoding=encoding).row(0) == ["1", word]


@pytest.mark.parametrize("encoding", ["cp1252", "utf-8", "utf-16-le"])
def test_the_last_row_of_a_large_file_can_decide_its_encoding(read, encoding):
    content = ("a,b\n" + f"1,{'x' * 100}\n" * 30_000 + "2,süd\n").encode(encoding)
    *_, (last_piece, _) = read(content, open_pieces)
    assert read(content).row(30_000) == last_piece.row(len(last_piece.rows) - 1) == ["2", "süd"]


@pytest.mark.parametrize(
    ("form", "message"),
    [
        ("a,b,@\n1,2,3\n", "line 1 has more than 16,000,000 characters"),
        ("a,b\n1,@\n", "line 2 has more than 16,000,000 characters"),
        ('{"a": 1, "b": "x"}\n{"a": 1, "b": "@"}', "line 2 has more than 16,000,000 characters"),
        ('[{"a": 1, "b": "x"}, {"a": 1, "b": "@"}]', "row 2 has more than 16,000,000 characters in 'b'"),
    ],
)
def test_a_line_or_cell_past_the_limit_is_refused(read, form, message):
    with pytest.raises(TableError, match=message):
        read(form.replace("@", "x" * (LIMIT + 1)).encode())


def test_the_limit_holds_after_the_first_rows(read):
    beginning = "a,b\n" + f"1,{'x' * 100}\n" * 20_000
    with pytest.raises(TableError, match="line 20002 has more than 16,000,000 characters"):
        read(f"{beginning}2,{'x' * (LIMIT - 1)}".encode())
    with pytest.raises(TableError, match="row 20002 has a cell of more than 16,000,000 characters, or a quotation"):
        read((beginning + '2,"' + f"{'x' * 999}\n" * 16_001).encode())
    assert len(read(f"{beginning}2,{'x' * (LIMIT - 2)}\r\n".encode()).row(20_000)[1]) == LIMIT - 2


def test_a_large_file_in_two_encodings_needs_a_choice(read):
    content = ("a,b\n1,süd\n" + f"1,{'x' * 1000}\n" * 10_000).encode() + "2,süd\n".encode("cp1252")
    with pytest.raises(TableError, match=r"it is not text in utf-8 .*set parameter table\.encoding"):
        read(content)
    assert read(content, encoding="cp1252").row(10_001) == ["2", "süd"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_file_that_is_cut_off_within_its_last_row_says_so(read, encoding):
    rows = "a,b\n" + 'Zürich,"Genève"\n' * 20
    whole = (rows + 'Zürich,"Genève"').encode(encoding)
    for size in range(len(rows.encode(encoding)) + 1, len(whole)):
        # After the separator, the row is whole, with an empty cell.
        if whole[:size] != (rows + "Zürich,").encode(encoding):
            with pytest.raises(TableError, match="may be cut off"):
                read(whole[:size])


def test_row_names_without_a_heading_are_named(read):
    with pytest.raises(TableError, match=r"row 2 has 3 cells.*row\.names=FALSE"):
        read(b'"a"\t"b"\n"1"\t1.5\t"x"\n"2"\t2.5\t"y"\n')


def test_rows_and_lines_are_counted_across_pieces(tmp_path, monkeypatch):
    (tmp_path / "table").write_text('Title\na,b\n1,x\n2,"two\nlines"\n3,x\n4,"\n5,"\n6,x\n')
    for size in range(1, 40):
        monkeypatch.setattr(delimited, "_PIECE_BYTES", size)
        places = []
        warn = lambda *_, private, places=places: places.append(private)  # noqa: E731
        sheet = open_sheet(tmp_path / "table", ReaderArguments(["a", "b"], FileOptions(), len, print, warn))
        assert (sheet.rows.tolist(), sheet.columns[0].all_texts()) == ([3, 4, 5, 6, 7], ["1", "2", "3", "4", "6"])
        assert places == ["first in row 6, lines 7 to 8"]
