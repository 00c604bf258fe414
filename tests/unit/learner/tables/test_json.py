"""JSON Lines and arrays of records are tables."""

import gzip
import json

import pandas as pd
import pytest

from metisfl_reader.errors import TableError
from metisfl_site.offers.table_jobs.site_copy import copy_columns
from tests.unit.learner.tables.sites import category, context_for, drafted, read

RECORDS = [
    {"age": 61.5, "ward": "süd", "ill": True, "tags": ["a"]},
    {"ill": False, "ward": 'the "old" one', "age": None},
    {"age": "7", "ill": True},
]
COLUMNS = ["age", category("ward", "süd", 'the "old" one'), category("ill", "false", "true")]
EXPECTED = {"age": [61.5, None, 7], "ward": ["süd", 'the "old" one', None], "ill": ["true", "false", "true"]}
LINES = "".join(json.dumps(record, ensure_ascii=False) + "\n" for record in RECORDS)
FILES = {
    "lines": LINES.encode(),
    "Windows": LINES.replace("\n", "\r\n\r\n").encode("utf-8-sig"),
    "UTF-16": LINES.encode("utf-16"),
    "gzip": gzip.compress(LINES.encode()),
    "array": json.dumps(RECORDS).encode(),
    "indented array": json.dumps(RECORDS, indent=2).encode(),
}


def json_file(folder, content):
    (folder / "site.json").write_bytes(content)
    return folder / "site.json"


@pytest.mark.parametrize("form", FILES)
def test_each_form_gives_the_same_rows(tmp_path, form):
    assert read(json_file(tmp_path, FILES[form]), COLUMNS) == EXPECTED


def test_the_same_rows_are_held_out_as_in_a_csv_file(tmp_path):
    frame = pd.DataFrame({"age": range(200), "id": [row // 2 for row in range(200)]})
    frame.to_csv(tmp_path / "site.csv", index=False)
    frame.to_json(tmp_path / "site.jsonl", orient="records", lines=True)
    first, second = (context_for(["age"], person="id").table(tmp_path / name) for name in ("site.csv", "site.jsonl"))
    assert first.test.x.tolist() == second.test.x.tolist() != []


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b'{"age": 1}\n{"age": 2', "not valid JSON in line 2"),
        (b'// exported today\n{"age": 1}', "not valid JSON in line 1"),
        (b'[{"age": 1}, 2]', "where a record with keys is expected"),
        (b'{"age": {"0": 1, "1": 2}}', "one JSON object with nested values"),
        (b'{"count": 1, "data": [{"age": 1}]}', "one JSON object with nested values"),
        (b'{"age": {"years": 1}}\n{"age": 2}', "column 'age' has lists or objects"),
    ],
)
def test_other_json_is_refused_with_its_cause(tmp_path, content, message):
    with pytest.raises(TableError, match=message):
        read(json_file(tmp_path, content), ["age"])


@pytest.mark.parametrize("content", [b'{"Age": 7, "tags": ["a"]}', b'[{"age": 7, "visits": [{"age": 6}]}]'])
def test_one_record_may_have_lists_in_unused_keys(tmp_path, content):
    assert read(json_file(tmp_path, content), ["age"]) == {"age": [7]}


@pytest.mark.parametrize("name", ["day", "admitted"])
def test_the_advice_on_the_dates_of_pandas_works(tmp_path, name):
    frame = pd.DataFrame({name: pd.date_range("2024-01-01", periods=210), "age": [1.5, 2.5] * 105})
    path = json_file(
        tmp_path, frame.astype({name: "datetime64[ms]"}).astype({name: int}).to_json(orient="records").encode()
    )
    weekday = [{"name": name, "type": "Date", "parts": ["Weekday"]}]
    assert "date_format='iso'" in drafted(path)[1]
    with pytest.raises(TableError, match=r"'1704067200000' seems to count milliseconds .* date_format='iso'"):
        read(path, weekday)
    frame.to_json(path, orient="records", date_format="iso")
    assert read(path, weekday) == {f"{name}_weekday": frame[name].dt.strftime("%a").tolist()}


def test_a_csv_file_may_begin_with_a_brace(tmp_path):
    assert read(json_file(tmp_path, b"{id},age\n1,2\n"), ["age"]) == {"age": [2]}


@pytest.mark.parametrize("form", ["lines", "array"])
def test_the_copy_for_a_study_has_only_the_allowed_keys(tmp_path, form):
    parameters = copy_columns({"data": str(json_file(tmp_path, FILES[form]))}, ["ill", "age"], str(tmp_path / "copy"))
    copied = pd.read_json(parameters["data"], lines=form == "lines")
    assert list(copied) == ["age", "ill"]
    assert copied.ill.tolist() == [True, False, True]
