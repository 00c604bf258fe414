"""`metisfl table schema` finds the columns that a learner then reads."""

import pandas as pd
import pytest

from tests.unit.learner.tables.sites import category, drafted, read, text_file

FRAME = pd.DataFrame(
    {"sex": ["f", "m"] * 15, "bmi": [20.25 + n for n in range(30)], "crp": [0.5 + n for n in range(30)]}
)
TEXTS = {
    "pandas": FRAME.to_csv(),
    "R": FRAME.to_csv(quoting=2),
    "R with names of rows": FRAME.rename(index="car {}".format).to_csv(quoting=2),
    "saved twice by pandas": FRAME.reset_index(names="Unnamed: 0").to_csv(),
    "decimal commas": FRAME.to_csv(sep=";", decimal=",", index=False),
    "decimal commas with names of rows": FRAME.to_csv(sep=";", decimal=","),
    "tabs with decimal commas": "Export, June\n" + FRAME.to_csv(sep="\t", decimal=",", index=False),
    "details of the export": "Exported by,Ada\nRows,30\n\n" + FRAME.to_csv(index=False),
    "groups of columns": ",measured,measured\n" + FRAME.to_csv(index=False),
    "columns without headings": FRAME.assign(a=1, b=2).to_csv(index=False).replace(",a,b", ",,"),
}


@pytest.mark.parametrize("name", TEXTS)
def test_the_draft_finds_the_headings_and_the_separator(name, tmp_path):
    path = text_file(tmp_path, TEXTS[name])
    assert drafted(path, "--target", "sex")[0] == {"sex": ["f", "m"], "bmi": None, "crp": None}
    assert read(path, [category("sex", "f", "m"), "bmi", "crp"]) == FRAME.to_dict("list")


def test_commas_in_headings_and_in_a_single_column(tmp_path):
    assert list(drafted(text_file(tmp_path, "weight, kg;height, m\n70,5;1,8\n80,5;1,9\n"))[0]) == [
        "weight, kg",
        "height, m",
    ]
    path = text_file(tmp_path, "bmi\n20,5\n21\n22,5\n")
    assert (drafted(path)[0], read(path, ["bmi"])) == ({"bmi": None}, {"bmi": [20.5, 21, 22.5]})


@pytest.mark.parametrize("columns", [["sex", "bmi", "crp"], ["bmi", "crp"], ["sex", "ward"]])
def test_an_example_never_becomes_the_headings(columns, tmp_path):
    found, error = drafted(
        text_file(tmp_path, FRAME.assign(ward=["a", "b", "c"] * 10)[columns].to_csv(index=False, header=False))
    )
    assert not found
    assert "seems to have no headings" in error


def test_the_draft_uses_the_options_of_the_site(tmp_path):
    path = text_file(tmp_path, FRAME.assign(ill=[0, 1, 9] * 10).to_csv(index=False, header=False))
    options = ["table.names=sex,b,crp,ill", "table.heading.bmi=b", "table.missing.ill=9", "table.values.sex=f->w"]
    found, _ = drafted(path, *(f"-p{each}" for each in options))
    assert found == {"sex": ["m", "w"], "bmi": None, "crp": None, "ill": ["0", "1"]}


@pytest.mark.parametrize(
    ("name", "cells", "expected", "note"),
    [
        ("hiv", [0.0] * 28 + [1.0, None], ["0", "1"], "fewer than 11 rows"),
        ("chol", [0] * 30, ["0", "1"], "that value means missing: it is 0"),
        ("genotype", ["AA", "Aa", "aa"] * 10, ["AA", "Aa", "aa"], "as different values"),
        ("genotype", ["AABB", "aabb"] * 15, ["AABB", "aabb"], "as different values"),
        ("smoker", ["No", "no", "YES"] * 10, ["No", "YES"], "read as one value"),
        ("ward", ["day care", "day  care", "surgery"] * 10, ["day care", "surgery"], "only in case or spacing"),
        ("stage", ["1", "2", "3a"] * 10, ["1", "2", "3a"], "not all are numbers: row 4 has '3a'"),
        ("dose", ["1.5", "2.5"] * 14 + ["<0.1", "1.5"], None, "in row 30, '<0.1' is not a number"),
        ("age", [*range(40, 69), "unknown"], None, "table.missing.age=unknown"),
        ("size", [41 + 7 * row % 30 for row in range(30)], None, "remove it if it is an identifier"),
        ("income", [900 + 31 * row**2 for row in range(30)], None, "remove it if it is an identifier"),
        ("x", range(1981, 2011), None, "remove it if it is an identifier"),
        ("age", range(41, 71), None, ""),
        ("StudyDay", range(1, 31), None, ""),
        ("total_cases", [row**2 // 9 + row for row in range(30)], None, ""),
        ("x", [5000 + 3 * row + row % 2 for row in range(30)], "left out", "identifier"),
        ("x", range(730, 700, -1), "left out", "identifier"),
        ("PatientID", [7, 9, 11] * 10, "left out", "identifier"),
        ("subject_id", ["a", "b", "c"] * 10, "left out", "identifier"),
        ("ptid", [str(7 * row + 5) for row in range(30)], "left out", "identifier"),
        ("x", range(1, 31), "left out", "identifier"),
        ("x", [f"{7 * n:05}" for n in range(30)], "left out", "identifier"),
        ("x", [f"P{n}" for n in range(30)], "left out", "30 different values"),
        ("born", ["1971-01-02", "1980-03-04", "1990-05-06"] * 10, None, "is a date whose parts are inputs"),
        ("seen", ["2020-01-02", "2020-03-04", "2020-05-06"] * 10, "left out", "too few dates"),
        ("seen", ["1/2/20", "3/4/20", "5/6/20"] * 10, "left out", "as YYYY-MM-DD HH:MM"),
        ("seen", ["1/2/20 8:00", "3/4/20 9:00", "5/6/20 9:00"] * 10, "left out", "it has '1/2/20 8:00'; write"),
        ("seen", ["01-Feb-20", "03-Apr-20", "05-Jun-20"] * 10, "left out", "as YYYY-MM-DD HH:MM"),
        ("seen", [f"Wed Jul 1 2020 08:{n:02}" for n in range(30)], "left out", "as YYYY-MM-DD HH:MM"),
        ("slot", ["00:00:00", "08:00:00"] * 15, ["00:00:00", "08:00:00"], ""),
        ("slot", ["00:00", "08:00", "16:00"] * 10, ["00:00", "08:00", "16:00"], "fewer than 11 rows"),
        ("branch", ["40-47-84", "60-16-13", "77-01-22"] * 10, ["40-47-84", "60-16-13", "77-01-22"], "fewer than 11"),
        ("visit_date", [43831.25, 43832.5, 43840] * 10, None, "may have dates, and is read as a number"),
        ("time", [12.5, 400, 43840] * 10, None, ""),
        ("remark", [f"came back after {n} days" for n in range(30)], "left out", "--text COLUMN"),
        ("uric acid", [3, 4, 5] * 10, None, ""),
    ],
)
def test_the_type_of_a_column(name, cells, expected, note, tmp_path):
    found, notes = drafted(text_file(tmp_path, FRAME.assign(**{name: cells}).to_csv(index=False)))
    assert found.get(name, "left out") == expected
    assert note in notes
    assert bool(note) == bool(notes)


def test_too_many_columns_are_refused_before_the_rows_are_read(tmp_path):
    path = text_file(tmp_path, ",".join(f"c{n}" for n in range(22_001)) + "\n" + "1," * 22_000 + '1\n"not closed')
    assert "it has 22001 columns, and at most 22000" in drafted(path)[1]


def test_a_draft_for_analyses_has_no_category_with_other(tmp_path):
    codes = ["common"] * 2000 + [f"code{number}" for number in range(300)]
    file = tmp_path / "site.csv"
    file.write_text("diagnosis,ill\n" + "".join(f"{code},{'yn'[row % 2]}\n" for row, code in enumerate(codes)))
    columns, notes = drafted(file)
    assert (list(columns), "too many values for an analysis" in notes) == (["ill"], True)
    assert drafted(file, "--target", "ill")[0]["diagnosis"] == ["common", "(other)"]
