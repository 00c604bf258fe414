"""Each format gives the stored values, and a table beyond a limit is refused before it is unpacked."""

import datetime
import gzip
import zipfile
from decimal import Decimal

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pyreadstat
import pytest

from metisfl_learner.exits import FaultError
from metisfl_reader import files
from metisfl_reader.errors import TableError
from tests.unit.learner.tables.sites import category, drafted, read, text_file, workbook

pytestmark = pytest.mark.extended

FRAME = pd.DataFrame({"dose": [1.005, None, 72.5, 3.0], "ward": ["a", "a", "b", "b"], "ill": [0, 0, 1, 1]})
COLUMNS = ["dose", category("ward", "a", "b"), category("ill", "0", "1")]
EXPECTED = {"dose": [1.005, None, 72.5, 3], "ward": ["a", "a", "b", "b"], "ill": ["0", "0", "1", "1"]}


def zipped(path, **members):
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return path


def parts(path):
    FRAME.to_parquet(path, partition_cols=["ward", "ill"])
    (path / "_SUCCESS").touch()
    (path / ".part.crc").write_bytes(b"crc")


WRITERS = {
    "zip": lambda path: zipped(path, **{"in/site.csv": FRAME.to_csv(), "__MACOSX/in/._site.csv": "x"}),
    "zipped workbook": lambda path: zipped(
        path, site=workbook(path.parent, data=[list(EXPECTED), *zip(*EXPECTED.values(), strict=True)]).read_bytes()
    ),
    "Parquet parts": parts,
    "Stata 114": lambda path: FRAME.to_stata(path, write_index=False),
    "Stata 118": lambda path: FRAME.to_stata(path, write_index=False, version=118),
    "SPSS": lambda path: pyreadstat.write_sav(FRAME, path),
    "compressed SPSS": lambda path: pyreadstat.write_sav(FRAME, path, compress=True),
    "SAS transport": lambda path: pyreadstat.write_xport(FRAME, path),
}


@pytest.mark.parametrize("name", WRITERS)
def test_a_format_is_read_and_drafted(name, tmp_path):
    WRITERS[name](path := tmp_path / "site")
    assert read(path, COLUMNS) == EXPECTED
    assert drafted(path)[0] == {"dose": None, "ward": ["a", "b"], "ill": ["0", "1"]}


def test_value_labels_and_defined_missing_values(tmp_path):
    frame, labels = pd.DataFrame({"sex": [1, 2, 9, 1], "age": 40}), {"sex": {1: "male", 2: "female", 9: "refused"}}
    pyreadstat.write_sav(frame, path := tmp_path / "site", variable_value_labels=labels, missing_ranges={"sex": [9]})
    assert read(path, [category("sex", "female", "male")])["sex"] == ["male", "female", None, "male"]
    assert read(path, [category("sex", "1", "2")])["sex"] == ["1", "2", None, "1"]
    assert read(path, ["sex"])["sex"] == [1, 2, None, 1]
    assert drafted(path)[0] == {"sex": ["female", "male"], "age": None}


@pytest.mark.parametrize("decimal", [None, ",", "."])
def test_decimals_are_not_parsed_as_text(decimal, tmp_path):
    values = [Decimal("1.005"), None, Decimal("72.500")]
    pq.write_table(pa.table({"dose": pa.array(values, pa.decimal128(6, 3)), "n": [1, 2, 3]}), tmp_path / "site")
    for source in (tmp_path / "site", pd.DataFrame({"dose": values, "n": 1})):
        assert read(source, ["dose"], decimal=decimal) == {"dose": [1.005, None, 72.5]}


@pytest.mark.parametrize("write", [pd.DataFrame.to_parquet, pd.DataFrame.to_stata])
def test_float32_is_compared_in_its_own_type(write, tmp_path):
    write(pd.DataFrame({"dose": [0.1, -99.9, 0.01], "level": [0.1, 0.7, 0.1]}, dtype=np.float32), tmp_path / "site")
    columns = [{"name": "dose", "min": "0.01", "max": "0.1"}, category("level", "0.1", "0.7")]
    with pytest.raises(TableError, match=r"table\.missing\.dose=-99\.9$"):
        read(tmp_path / "site", columns)
    found = read(tmp_path / "site", columns, {"table.missing.dose": "-99.9"})
    assert found == {"dose": [0.1, None, 0.01], "level": ["0.1", "0.7", "0.1"]}


def test_booleans_and_dates_keep_their_meaning(tmp_path):
    day = datetime.datetime(2024, 5, 1)
    rows = [["ill", "day", "dose"], [True, day, 1.5], [False, day, True], [None, day, 2]]
    pd.DataFrame({"ill": [True, False, None], "day": [day] * 3}).to_parquet(tmp_path / "site")
    for path in (workbook(tmp_path, data=rows), tmp_path / "site"):
        assert read(path, ["ill"]) == {"ill": [1, 0, None]}
        for no, yes in (("0", "1"), ("FALSE", "TRUE")):
            assert read(path, [category("ill", no, yes)]) == {"ill": [yes, no, None]}
        for value in ("2024-05-01", "2024-05-01 00:00:00"):
            assert read(path, [category("day", value)]) == {"day": [value] * 3}
        with pytest.raises(TableError, match="is a date or a time, and not a number"):
            read(path, ["day"])
    with pytest.raises(TableError, match="row 3, column 'dose': 'True' is not a number"):
        read(tmp_path / "site.xlsx", ["dose"])


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    "headings", ['"Patient\nnumber",body weight', 'id,"body\nweight"', '"A\ntitle"\nid,body weight']
)
def test_a_heading_can_have_a_line_break(headings, end, tmp_path):
    path = text_file(tmp_path, f"{headings}\nP1,60\nP2,61\n".replace("\n", end))
    assert read(path, ["body_weight"]) == {"body_weight": [60, 61]}
    assert drafted(path)[0]["body weight"] is None


def test_a_sheet_that_nearly_fits_stops_the_site_until_it_names_one(tmp_path):
    headings = ["age", "sex", "days", "dose"]
    sheets = {"first": [headings, [1, 2, 3, 4]], "labs": [["age", "sex", "urea"], [1, 2, 3]], "notes": [["Read me"]]}
    assert read(workbook(tmp_path, **sheets), headings)["age"] == [1]

    path = workbook(tmp_path, **sheets, second=[["age", "sex", "days", "dosis"], [5, 6, 7, 8]])
    with pytest.raises(FaultError, match=r"RowsLost: .*table\.sheet.*'second' is not") as stop:
        read(path, headings)
    assert "second" not in stop.value.problem
    assert read(path, headings, {"table.sheet": "first"})["age"] == [1]


def test_what_cannot_be_read_is_refused_with_its_cause(tmp_path):
    def refused(path, message):
        with pytest.raises(TableError, match=message):
            read(path, COLUMNS)

    refused(zipped(tmp_path / "z", a="", b=""), "zip file with 2 files .*; unpack it")
    refused(zipped(tmp_path / "z", **dict.fromkeys("abcde", "")), r"5 files \('a', 'b', 'c' and 2 more\)")
    refused(zipped(tmp_path / "z", mimetype="", content=""), r"\.ods")
    (tmp_path / "z").write_bytes(gzip.compress(b"X\n\0\0\0\3\0\4\2\1\0\3\5"))
    refused(tmp_path / "z", "neither text nor a table in a known format")
    (tmp_path / "z").write_bytes(gzip.compress(gzip.compress(gzip.compress(b"a"))))
    refused(tmp_path / "z", "archive within archives")
    (tmp_path / "z").write_bytes(FRAME.to_parquet()[:-9])
    refused(tmp_path / "z", "cannot be read as a Parquet file")
    (folder := tmp_path / "parts").mkdir()
    refused(folder, "folder without Parquet files")
    FRAME.to_parquet(folder / "0")
    FRAME.drop(columns="dose").to_parquet(folder / "1")
    refused(folder, "only some of its parts have the column 'dose'")
    (folder / "2").write_text("dose")
    refused(folder, "'2' is no Parquet file")
    (folder / "_delta_log").mkdir()
    refused(folder, "also hold deleted rows")


LONG = "dose\n" + "1\n" * 1_000_000
LARGE = {
    "text": lambda path: path.write_text(LONG),
    "gzip": lambda path: path.write_bytes(gzip.compress(LONG.encode())),
    "zip": lambda path: zipped(path, site=LONG),
    "workbook": lambda path: zipped(path, **{"[Content_Types].xml": "", "xl/sharedStrings.xml": LONG}),
    "Parquet": lambda path: pq.write_table(pa.table({"dose": np.ones(200_000)}), path),
    "Parquet with one long text": lambda path: pq.write_table(pa.table({"dose": ["1" + " " * 999] * 2000}), path),
    "SPSS": lambda path: pyreadstat.write_sav(pd.DataFrame({"dose": np.ones(140_000)}), path, compress=True),
}


@pytest.mark.parametrize("name", LARGE)
def test_a_table_beyond_the_limit_is_refused(name, tmp_path):
    LARGE[name](tmp_path / "site")
    with pytest.raises(TableError, match=r"the limit is 0\.001 GiB"):
        read(tmp_path / "site", ["dose"], {"table.limit": "0.001"})


def test_gzip_is_refused_before_its_end(tmp_path, monkeypatch):
    """The end is damaged, so a reader that got there would report that instead."""
    monkeypatch.setattr(files, "_STEP_BYTES", 1 << 20)
    (tmp_path / "site").write_bytes(gzip.compress(LONG.encode()) * 3000 + b"damaged")
    with pytest.raises(TableError, match="the limit is 4 GiB"):
        read(tmp_path / "site", ["dose"])
