"""Summaries and notes are not examples, and examples are not taken for them."""

import numpy as np
import pytest

from metisfl_reader.errors import TableError
from tests.unit.learner.tables.sites import drafted, read, text_file, workbook

HEADINGS = ["patient", "age", "weight"]
AGES, WEIGHTS = np.random.default_rng(0).integers(30, 90, (2, 20)).tolist()
PATIENTS = [[f"P{n}", age, weight] for n, (age, weight) in enumerate(zip(AGES, WEIGHTS, strict=True))]
EXPECTED = {"age": AGES, "weight": WEIGHTS}


def summary(label, statistic, rows=slice(None)):
    return [label, *(round(float(statistic(values[rows])), 2) for values in (AGES, WEIGHTS))]


SUMMARIES = {
    "total above a note": (20, [summary("Total", sum), [], ["Exported from the registry"]]),
    "mean and SD": (20, [summary("Mean", np.mean), ["SD", 14.6, 7.3]]),
    "SD alone": (20, [summary("SD", lambda values: np.std(values, ddof=1))]),
    "maximum": (20, [summary("Max", max)]),
    "with a remark": (20, [summary("Total (n=20)", sum)]),
    "outdated": (20, [["Summe:", 1, 2]]),
    "at the top": (0, [summary("All patients", sum)]),
    "subtotal": (8, [summary("Subtotal", sum, slice(8))]),
    "subtotal of a ward": (8, [summary("Ward A total", sum, slice(8))]),
    "subtotal without a label": (8, [summary(None, sum, slice(8))]),
    "outdated subtotal": (8, [["Total of ward A", 400, 500]]),
    "count": (20, [["Total patients", 20]]),
    "total in another language": (20, [summary("Yhteensä", sum)]),
    "total without a label": (20, [summary(None, sum)]),
    "mean without a label": (20, [summary(None, np.mean)]),
}


@pytest.mark.extended
@pytest.mark.parametrize("name", SUMMARIES)
def test_a_summary_is_refused_with_its_row(name, tmp_path):
    at, inserted = SUMMARIES[name]
    rows = [HEADINGS, *PATIENTS[:at], *inserted, *PATIENTS[at:]]
    text = "".join(",".join(str(cell or "") for cell in [*row, "", "", ""][:3]) + "\n" for row in rows)
    for path in (workbook(tmp_path, data=rows), text_file(tmp_path, text)):
        for columns in (["age", "weight"], [{"name": "age", "min": "0", "max": "120"}, "weight"]):
            with pytest.raises(TableError, match=f"row {at + 2} .* seems to be a summary"):
                read(path, columns)
        assert f"row {at + 2} " in drafted(path)[1]
        assert not drafted(path)[0]


def test_a_label_is_found_in_any_column(tmp_path):
    rows = [row[::-1] for row in (HEADINGS, *PATIENTS, summary("Average", np.mean))]
    with pytest.raises(TableError, match="row 22 has 'Average'"):
        read(workbook(tmp_path, data=rows), ["age", "weight"])


@pytest.mark.parametrize(
    "labels",
    [
        ["total", "subtotal", "partial", "none"] * 5,
        ["total", "subtotal"] * 10,
        [*"abcdefghijklmnopq", "Min", "SD", "Max"],
    ],
)
def test_examples_with_such_words_are_read(labels, tmp_path):
    rows = [[label, *row[1:]] for label, row in zip(labels, PATIENTS, strict=True)]
    assert read(workbook(tmp_path, data=[HEADINGS, *rows]), ["age", "weight"]) == EXPECTED


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_small_whole_numbers_are_not_taken_for_summaries(seed, tmp_path):
    chance = np.random.default_rng(seed)
    for _ in range(30):
        flags = chance.random((60, 3)) < chance.uniform(0.02, 0.5)
        words = chance.choice(["total", "partial", "none", "N", "max"], 60)
        text = "".join(f"{word},{a:d},{b:d},{c:d}\n" for word, (a, b, c) in zip(words, flags.tolist(), strict=True))
        assert read(text_file(tmp_path, "kind,a,b,c\n" + text), ["a", "b"])["a"] == flags[:, 0].tolist()


def test_a_site_can_say_that_it_has_no_summaries(tmp_path):
    path = workbook(tmp_path, data=[HEADINGS, ["Sum", *PATIENTS[0][1:]], *PATIENTS[1:]])
    with pytest.raises(TableError, match=r"set parameter table\.summaries=none"):
        read(path, ["age", "weight"])
    assert read(path, ["age", "weight"], {"table.summaries": "none"}) == EXPECTED


def test_notes_below_the_table_are_left_out_and_a_patient_without_values_is_not(tmp_path):
    rows = [HEADINGS, *PATIENTS, ["Patient 21"], [], [None, "Collected in June"], ["Permission granted"]]
    assert read(workbook(tmp_path, data=rows), ["age", "weight"]) == {"age": [*AGES, None], "weight": [*WEIGHTS, None]}
