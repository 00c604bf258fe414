"""A study's code gets only the columns that the policy allows, and the steward reads what else leaves."""

from functools import partial
from zipfile import ZipFile

import numpy as np
import pandas as pd
import pytest

from metisfl.spec.table import ColumnSpec
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import read_rows
from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import confining
from metisfl_site.offers.accounts import sent_phrases
from metisfl_site.offers.table_jobs import site_copy
from metisfl_site.offers.table_jobs.site_copy import copy_columns
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended

FRAME = pd.DataFrame(
    {"name": ["Ann", "Bo", "Cy"], "Age": [61.5, None, 47.25], "note": ['a "b"; c', "ü,\nx", "z"], "ill": [1, 0, 0]}
)
GERMAN = {"sep": ";", "decimal": ",", "encoding": "utf-16"}


@pytest.mark.parametrize(
    ("name", "write", "read"),
    [
        ("a.csv", FRAME.to_csv, pd.read_csv),
        ("a.csv.gz", FRAME.to_csv, pd.read_csv),
        ("a.csv", partial(FRAME.to_csv, **GERMAN), partial(pd.read_csv, **GERMAN)),
        ("a.parquet", FRAME.set_index("name").to_parquet, pd.read_parquet),
        ("a.xlsx", FRAME.to_excel, pd.read_excel),
    ],
)
def test_pandas_finds_exactly_the_allowed_columns_in_the_copy(tmp_path, name, write, read):
    write(tmp_path / name)
    given = copy_columns({"data": str(tmp_path / name)}, ["ill", "age", "note", "absent"], str(tmp_path / "copy"))
    pd.testing.assert_frame_equal(read(given["data"]), FRAME.drop(columns="name"))


@pytest.mark.parametrize(("encoding", "word"), [("latin-1", "männlich"), ("cp1252", "5 €"), ("cp1250", "šťastný")])
def test_the_copy_has_the_encoding_of_the_original(tmp_path, encoding, word):
    (data := tmp_path / "a.csv").write_text(f"name,age,note\nAnn,61,{word}\n", encoding)
    given = copy_columns({"data": str(data)}, ["age", "note"], str(tmp_path / "copy"))
    assert pd.read_csv(given["data"], encoding=encoding).to_dict("list") == {"age": [61], "note": [word]}


def test_the_copy_of_a_workbook_keeps_the_sheets_name_and_the_types_of_cells(tmp_path):
    frame = FRAME.assign(day=pd.date_range("2020-01-05", periods=3), bmi=[21.5, "#DIV/0!", 30])
    frame.to_excel(data := tmp_path / "a.xlsx", sheet_name="Patients", startrow=2)
    given = copy_columns({"data": str(data)}, ["day", "bmi"], str(tmp_path / "copy"))
    expected = pd.read_excel(data, skiprows=2)[["day", "bmi"]]
    pd.testing.assert_frame_equal(pd.read_excel(given["data"], "Patients"), expected)


def test_a_packed_workbook_is_not_passed_on_with_its_other_sheets(tmp_path):
    with pd.ExcelWriter(book := tmp_path / "a.xlsx") as writer:
        FRAME[["Age", "ill"]].to_excel(writer, sheet_name="Patients", index=False)
        FRAME[["name"]].to_excel(writer, sheet_name="Names", index=False)
    with ZipFile(data := tmp_path / "a.zip", "w") as archive:
        archive.write(book, book.name)
    with pytest.raises(TableError, match="export it as CSV"):
        copy_columns({"data": str(data)}, ["age", "ill"], None)


def test_no_copy_remains_of_a_file_that_was_replaced_meanwhile(tmp_path, monkeypatch):
    FRAME[["Age", "name"]].to_excel(data := tmp_path / "a.xlsx")
    FRAME[["name", "Age"]].to_excel(export := tmp_path / "b.xlsx")
    monkeypatch.setattr(site_copy, "check_options", lambda *_: export.replace(data))
    with pytest.raises(TableError, match="replaced while it was copied"):
        copy_columns({"data": str(data)}, ["age"], str(tmp_path / "copy"))
    assert not list((tmp_path / "copy").iterdir())


def test_the_sites_options_still_apply_to_the_copy(tmp_path):
    (data := tmp_path / "a.csv").write_text("Ann,61,1\nBo,-9,0\nCy,47,0\n")
    options = {"names": "name|Alter|ill", "heading.age": "Alter", "missing.age": "-9", "missing.name": "?"}
    parameters = {"data": str(data), **{f"table.{name}": value for name, value in options.items()}}
    given = copy_columns(parameters, ["age", "ill"], str(tmp_path / "copy"))
    rows = read_rows(given["data"], [ColumnSpec(name="age")], FileOptions().overridden_by(given), print)
    np.testing.assert_array_equal(rows.columns["age"], [61, np.nan, 47])


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("name,age\nAnn,61\nBo,50\nTotal,111\n", "seems to be a summary"),
        ('name,age\nAnn,61\n",50\n",47\nCy,33\n', "between two quotation marks"),
        ("name,weight\nAnn,61\n", "none of the columns"),
    ],
)
def test_a_problem_that_the_copy_would_hide_is_refused(tmp_path, text, cause):
    (data := tmp_path / "a.csv").write_text(text)
    with pytest.raises(TableError, match=cause):
        copy_columns({"data": str(data)}, ["age"], None)


def test_another_format_is_only_passed_on_if_all_its_columns_are_allowed(tmp_path):
    FRAME[["Age", "ill"]].to_stata(data := tmp_path / "a.dta", write_index=False)
    copy_columns({"data": str(data)}, ["age", "ill"], str(tmp_path / "copy"))
    assert (tmp_path / "copy" / "a.dta").read_bytes() == data.read_bytes()
    with pytest.raises(TableError, match="export it as CSV"):
        copy_columns({"data": str(data)}, ["age"], None)


def test_a_study_that_cannot_get_a_copy_cannot_be_approved(staged):
    stage = staged(datasets={"values": {"policy": {"table": {"columns": ["age"]}}}})
    study = stage.receive("one")
    assert "Conflicts with the policy:\n  table.columns: " in stage.command("show", "one")
    assert "table.columns: " in stage.command("approve", "one", study.offer.short_digest, status=1)


def test_the_steward_reads_which_columns_the_copy_really_has(staged):
    stage = staged()
    (stage.root / f"{SITE}.txt").write_text("id,sex,Age,weight\n1,0,61,70\n")
    policy = {"table": {"columns": ["age", "sex", "wieght"]}}
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(policy=policy))
    stage.receive("one")
    shown = stage.command("show", "one")
    assert "only the allowed columns: sex, age.\n" in shown
    assert "the table does not have: wieght.\n" in shown
    assert "by their headings" in shown


def test_the_report_does_not_call_sums_a_model():
    assert sent_phrases([{"kind": "sums", "bytes": 2048}]) == [
        "1 × answer to a query of an analysis",
        "2.0 KiB of data in all",
    ]


def test_the_report_does_not_count_withheld_metrics_as_sent():
    withheld = {"kind": "evaluation", "examples": "40"}
    assert sent_phrases([withheld, withheld, {**withheld, "metrics": [{"name": "loss"}]}]) == [
        "1 × report on a model's quality",
        "2 × report on a test, without any measure of quality",
    ]


def page(stage):
    stage.command("show", "one", "--html", stage.root / "page.html")
    return (stage.root / "page.html").read_text()


@pytest.mark.parametrize("analysis", [{"type": "Table"}, {"type": "Custom", "entrypoint": "learner:Mean"}])
def test_the_steward_is_warned_of_code_only_if_the_study_has_any(staged, analysis):
    stage, table = staged(), {"columns": [{"name": "age"}]}
    stage.receive("one", learner={"dataset": "values"}, table=table, analyses=[{"name": "ages", **analysis}])
    for shown in (stage.command("show", "one"), page(stage)):
        assert ("bypass the policy" in shown) == (analysis["type"] == "Custom")
        assert ("built-in statistics and analyses" in shown) == (analysis["type"] == "Table")


def test_the_steward_reads_that_masks_do_not_cover_metrics(staged):
    stage = staged(datasets={"values": {"policy": {"secureAggregation": {}}}})
    stage.receive("one")
    assert "masks, which do not cover metrics" in stage.command("show", "one")
    assert "They are exact, rounded or given as bounds. They are not masked" in page(stage)
    stage.edit(SITE, lambda spec: spec["datasets"]["values"]["policy"].update(metricDetails=True))
    assert "They are exact. They are not masked" in page(stage)
    stage.edit(SITE, lambda spec: spec["datasets"]["values"]["policy"].update(metrics=[]))
    assert "none: the policy withholds them" in stage.command("show", "one")
    assert "Measures of how well" not in page(stage)


@pytest.mark.parametrize("gap", [Gap.FILES, Gap.SIGNALS])
def test_a_study_that_can_use_all_files_is_not_called_confined(staged, monkeypatch, gap):
    monkeypatch.setattr(confining, "gaps", lambda: frozenset({gap}))
    stage = staged(confinement="Required", acceptedGaps=[str(gap)])
    stage.receive("one")
    monkeypatch.setattr(confining, "gaps", frozenset)  # The steward's shell has none.
    assert ("is confined" in page(stage)) == (gap is not Gap.FILES)
