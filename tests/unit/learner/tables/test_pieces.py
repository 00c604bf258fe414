"""A table that is read in pieces gives the same rows and the same errors as one that is read at once."""

import gzip

import numpy as np
import pandas as pd
import pytest

from metisfl.spec.table import ColumnSpec
from metisfl_reader import pieces
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import read_pieces, read_rows

COLUMNS = [ColumnSpec(name="age"), ColumnSpec(name="ward", type="Category", values=["a", "süd"])]
FRAME = pd.DataFrame(
    {
        "id": [f"P{number}" for number in range(300)],
        "age": np.arange(300) % 70 + 0.5,
        "ward": [*["a"] * 299, "süd"],
        "note": ["", 'a "b", c', "two\nlines\r\nand, more", "5 inches", "x"] * 60,
    }
)
TEXT = FRAME.to_csv(index=False)
PLAIN = FRAME.drop(columns="note").to_csv(index=False)
FILES = {
    "plain": PLAIN.encode(),
    "quoted": TEXT.encode(),
    "byte order mark": TEXT.encode("utf-8-sig"),
    "utf-16": TEXT.encode("utf-16"),
    "windows in the last row": PLAIN.replace("\n", "\r\n").encode("cp1252"),
    "carriage returns": PLAIN.replace("\n", "\r").encode(),
    "decimal commas": FRAME.to_csv(index=False, sep=";", decimal=",").encode(),
    "title and notes": f"Patients of 2024\n\n{PLAIN}\nSource: the registry of the clinic,,\n".encode(),
    "empty rows": (PLAIN.replace("P150,", "\n" * 2000 + "P150,") + ",,\n" * 900).encode(),
    "no last line break": PLAIN.rstrip().encode(),
    "gzip": gzip.compress(TEXT.encode()),
    "parquet": FRAME.to_parquet(row_group_size=70),
}
FAULTS = {
    "cell": PLAIN.replace("P250,40.5", "P250,old"),
    "length": PLAIN.replace("P250,40.5,a", "P250,40.5,a,b"),
    "quotation mark": PLAIN.replace("P250,", '"P250"x,'),
    "total": f"{PLAIN}Total,10000,\n",
    "note in the middle": PLAIN.replace("P150,", "These patients came much later,old,\nP150,"),
    "no rows": "id,age,ward\n" + "\n" * 2000,
}


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 500)


def in_pieces(file, options=None):
    return list(read_pieces(file, COLUMNS, options or FileOptions(), print, keep_unused=True))


@pytest.mark.extended
@pytest.mark.parametrize("name", FILES)
def test_the_pieces_add_up_to_the_table(tmp_path, name):
    file = tmp_path / "table"
    file.write_bytes(FILES[name])
    parts = in_pieces(file)
    whole = read_rows(file, COLUMNS, FileOptions(), print, keep_unused=True)
    assert len(parts) > 3
    assert np.concatenate([part.numbers for part in parts]).tolist() == whole.numbers.tolist()
    assert np.concatenate([part.columns["age"] for part in parts]).tolist() == FRAME.age.tolist()
    assert np.concatenate([part.columns["ward"] for part in parts]).tolist() == [0] * 299 + [1]
    assert [text for part in parts for text in part.unused[-1][1].all_texts()] == whole.unused[-1][1].all_texts()


@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_is_reported_at_its_row_in_the_file(tmp_path, name):
    file = tmp_path / "table"
    file.write_text(FAULTS[name])
    with pytest.raises(TableError) as whole:
        read_rows(file, COLUMNS, FileOptions(), print)
    with pytest.raises(TableError) as divided:
        in_pieces(file)
    assert str(divided.value) == str(whole.value)


def test_all_pieces_have_one_decimal_mark(tmp_path):
    file = tmp_path / "table"
    file.write_text("age;ward\n1,5;a\n" + "1,234;a\n" * 300)
    assert set(in_pieces(file)[-1].columns["age"]) == {1.234}
    file.write_text("age,ward\n" + "1.234,a\n" * 300 + '"1,5",a\n')
    with pytest.raises(TableError, match=r"have the decimal mark ',', and earlier ones were read with '\.'"):
        in_pieces(file)


def test_a_damaged_end_is_an_error(tmp_path):
    file = tmp_path / "table"
    file.write_bytes(FILES["gzip"][:-100])
    with pytest.raises(TableError, match="it cannot be read"):
        in_pieces(file)
