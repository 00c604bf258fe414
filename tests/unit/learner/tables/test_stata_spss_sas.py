"""Files of Stata, SPSS and SAS give what the package shows, or are refused with the cause."""

import zipfile

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pyreadstat
import pytest

from metisfl_reader.errors import TableError
from tests.unit.learner.tables.sites import category, context_for, drafted, read, workbook

pytestmark = pytest.mark.extended

GRADES = category("ecog", "0", "1", "2", "3", "4")
ENCODED = {1: "0", 2: "1", 3: "2"}


@pytest.fixture(params=[pyreadstat.write_dta, pyreadstat.write_sav], ids=["Stata", "SPSS"])
def labelled(request, tmp_path):
    def write(codes, labels):
        frame = pd.DataFrame({"ecog": codes, "age": 50 + 7 * np.arange(len(codes))})
        request.param(frame, tmp_path / "site", variable_value_labels={"ecog": labels})
        return tmp_path / "site"

    return write


def test_labels_that_look_like_numbers_are_read_as_categories_and_as_numbers(labelled):
    path = labelled([1, 2, 3, 1], ENCODED)
    assert read(path, [GRADES])["ecog"] == ["0", "1", "2", "0"]
    assert read(path, ["ecog"])["ecog"] == [0, 1, 2, 0]
    assert read(path, [GRADES], {"table.labels.ecog": "ignore"})["ecog"] == ["1", "2", "3", "1"]
    assert read(path, ["ecog"], {"table.labels.ecog": "ignore"})["ecog"] == [1, 2, 3, 1]
    assert read(labelled([1, 2, 1], {1: "0,5", 2: "12"}), ["ecog"])["ecog"] == [0.5, 12, 0.5]
    assert drafted(labelled([1, 2, 1, 2], {1: "0", 2: "1"}))[0]["ecog"] == ["0", "1"]


@pytest.mark.parametrize("column", [GRADES, "ecog"])
def test_one_unknown_label_does_not_turn_the_column_into_its_codes(labelled, column):
    path = labelled([1, 2, 3, 4], ENCODED | {4: "unknown"})
    with pytest.raises(TableError, match=r"row 4, column 'ecog': 'unknown' .*table\.labels\.ecog=ignore"):
        read(path, [column])
    for marker in ("unknown", "4"):
        found = read(path, [column], {"table.missing.ecog": marker})["ecog"]
        assert [each if each is None else int(each) for each in found] == [0, 1, 2, None]
    found = read(path, [column], {"table.missing.ecog": "unknown|2"})["ecog"]
    assert [each is None for each in found] == [False, False, True, True]


@pytest.mark.parametrize("column", [GRADES, "ecog"])
@pytest.mark.parametrize(
    "labels", [{1: "ECOG 0", 2: "ECOG 1"}, {1: "0 - active", 2: "1 - restricted"}, {1: "0"}, {1: "0", 2: "1 or more"}]
)
def test_a_column_with_two_readings_is_refused(labelled, labels, column):
    with pytest.raises(TableError, match=r"table\.labels\.ecog"):
        read(labelled([1, 2, 2], labels), [column])


def test_codes_are_read_if_no_label_contradicts_them(labelled):
    for labels in ({1: "1", 2: "2 or more"}, {1: "under 2 years", 2: "2 years or more"}, {1: "18-29", 2: "30-44"}):
        path = labelled([1, 2, 2], labels)
        assert read(path, [GRADES])["ecog"] == ["1", "2", "2"]
        assert read(path, ["ecog"])["ecog"] == [1, 2, 2]
    for labels in ({1: "10", 2: "20"}, {1: "low", 2: "hoch"}):
        found = read(
            labelled([1, 2], labels), [category("ecog", "low", "high")], {"table.values.ecog": "1->low|2->high"}
        )
        assert found["ecog"] == ["low", "high"]
    assert read(labelled([1, 5], {1: "0"}), ["ecog"], {"table.labels.ecog": "use"})["ecog"] == [0, 5]


def test_the_reading_of_labels_does_not_move_held_out_rows(labelled):
    path = labelled([1, 2, 3] * 20, ENCODED)
    tables = (context_for(["ecog", "age"], {"table.labels.ecog": each}).table(path) for each in ("use", "ignore"))
    by_labels, by_codes = (table.test.x[:, 1].tolist() for table in tables)
    assert by_labels == by_codes
    assert 0 < len(by_codes) < 60


def test_labels_of_strings(tmp_path):
    labels = {"sex": {"M": "Male", "F": "Female"}}
    pyreadstat.write_sav(pd.DataFrame({"sex": ["M", "F"]}), path := tmp_path / "site", variable_value_labels=labels)
    assert read(path, [category("sex", "Female", "Male")])["sex"] == ["Male", "Female"]
    assert read(path, [category("sex", "F", "M")])["sex"] == ["M", "F"]


AGES = pd.DataFrame({"age": 40.0 + np.arange(23) ** 2 % 37, "town": "Bonn", "dose": 2.5})


@pytest.mark.parametrize("version", [5, 8])
def test_a_transport_file_with_several_data_sets_is_refused(version, tmp_path):
    for name in ("DM", "EX"):
        pyreadstat.write_xport(AGES, tmp_path / name, table_name=name, file_format_version=version)
    for skipped in (0, 240):
        (tmp_path / "site").write_bytes((tmp_path / "DM").read_bytes() + (tmp_path / "EX").read_bytes()[skipped:])
        with pytest.raises(TableError, match=r"2 data sets \('DM', 'EX'\)"):
            read(tmp_path / "site", ["age"])
    (tmp_path / "site").write_bytes(7 * (tmp_path / "DM").read_bytes())
    with pytest.raises(TableError, match=r"7 data sets \(('DM', ){4}'DM' and 2 more\)"):
        read(tmp_path / "site", ["age"])


@pytest.mark.parametrize(
    ("write", "options"),
    [
        (pyreadstat.write_xport, {"file_format_version": 5}),
        (pyreadstat.write_xport, {"file_format_version": 8}),
        (pyreadstat.write_dta, {}),
        (pyreadstat.write_sav, {}),
        (pyreadstat.write_sav, {"row_compress": True}),
    ],
)
def test_a_file_that_is_cut_off_never_loses_rows(write, options, tmp_path):
    frame = AGES.assign(town="Aachen-Mitte1")[:23]
    write(frame, path := tmp_path / "site", **options)
    content = path.read_bytes()
    assert read(path, ["age"])["age"] == frame.age.tolist()
    for lost in (*range(80, 400, 80), *range(31, 400, 29)):
        path.write_bytes(content[:-lost])
        try:
            found = read(path, ["age"])["age"]
        except TableError as error:
            found = "cut off" in str(error)
        assert found in (True, frame.age.tolist()), lost


def with_bad_date(path, frame):
    pyreadstat.write_dta(
        frame.assign(seen=99999999.0, born=100.0), path, variable_format={"seen": "%td", "born": "%td"}
    )


def with_bad_parquet_date(path, frame):
    dates = {"seen": 99999999, "born": 100 - 3653}
    columns = {name: pa.array([day] * len(frame), pa.int32()).cast(pa.date32()) for name, day in dates.items()}
    pq.write_table(pa.table(frame.to_dict("list") | columns), path)


@pytest.mark.parametrize("write", [with_bad_date, with_bad_parquet_date])
def test_an_impossible_date_only_matters_in_a_declared_column(write, tmp_path):
    write(path := tmp_path / "site", AGES)
    found = read(path, ["age", category("born", "1960-04-10")])
    assert found == {"age": AGES.age.tolist(), "born": ["1960-04-10"] * 23}
    with pytest.raises(TableError, match="column 'seen' has a date or a time that does not exist"):
        read(path, ["seen"])


TEXT_WRITERS = {
    "SAS": lambda frame, path: pyreadstat.write_xport(frame, path, file_format_version=5),
    "SPSS": pyreadstat.write_sav,
    "Stata": pyreadstat.write_dta,
    "Parquet": lambda frame, path: frame.to_parquet(path, compression=None),
    "CSV": lambda frame, path: frame.to_csv(path, index=False),
}


@pytest.mark.parametrize("name", TEXT_WRITERS)
@pytest.mark.parametrize("byte", [b"\xf6", b"\x81"])
def test_a_text_in_another_encoding_causes_no_refusal_and_hides_no_total(name, byte, tmp_path):
    def written(towns):
        TEXT_WRITERS[name](pd.DataFrame({"town": towns, "age": [50.0, 61, 47, 158]}), path := tmp_path / "site")
        path.write_bytes(path.read_bytes().replace(b"K#ln", b"K" + byte + b"ln"))
        return path

    assert read(written(["K#ln", "Bonn", "Ulm", "Hof"]), ["age"], summaries="none")["age"] == [50, 61, 47, 158]
    with pytest.raises(TableError, match="'Total', and seems to be a summary"):
        read(written(["K#ln", "Bonn", "Ulm", "Total"]), ["age"])


@pytest.mark.parametrize("encoding", ["latin-1", "cp1252", None])
def test_encodings_have_the_names_that_they_have_for_csv(encoding, tmp_path):
    pd.DataFrame({"town": ["Köln", "Bonn"]}).to_stata(tmp_path / "site", write_index=False, version=117)
    assert read(tmp_path / "site", [category("town", "Köln", "Bonn")], encoding=encoding)["town"] == ["Köln", "Bonn"]


def test_formats_that_are_not_read_are_named(tmp_path):
    pyreadstat.write_por(AGES, tmp_path / "portable")
    (tmp_path / "CPORT").write_bytes(b"**COMPRESSED** " * 5 + b"*" * 5)
    with (
        zipfile.ZipFile(workbook(tmp_path, data=[["age"], [1]])) as plain,
        zipfile.ZipFile(tmp_path / "Strict", "w") as strict,
    ):
        for name in plain.namelist():
            usual, other = b"schemas.openxmlformats.org/spreadsheetml/2006/", b"purl.oclc.org/ooxml/spreadsheetml/"
            strict.writestr(name, plain.read(name).replace(usual, other))
    for name in ("portable", "CPORT", "Strict"):
        with pytest.raises(TableError, match=f"it is .*{name}.*; save it as"):
            read(tmp_path / name, ["age"])
