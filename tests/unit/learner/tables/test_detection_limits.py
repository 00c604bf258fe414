"""Laboratory results such as <3 and >1000."""

import numpy as np
import pandas as pd
import pytest

from metisfl_reader.errors import TableError
from tests.unit.learner.tables.sites import context_for, drafted, read, text_file, workbook

CRP = {"name": "crp", "min": "-9", "max": "2000", "detectionLimits": True}


@pytest.mark.parametrize(
    ("cells", "parameters", "expected"),
    [
        (["<3", "4.5", " > 1000", "<=0.5", "≥60", "<-2", "<NA>"], {}, [3, 4.5, 1000, 0.5, 60, -2, None]),
        (["<0,5", "4,5", ">1 000"], {}, [0.5, 4.5, 1000]),
        (["<3", ">999", "999"], {"table.missing.crp": "<3|999"}, [None, 999, None]),
        (["<3", ">100", "4,5"], {"table.values.crp": "<3->1.5", "table.factor.crp": "2"}, [3, 200, 9]),
    ],
)
def test_a_result_beyond_a_limit_is_that_limit_unless_the_site_says_otherwise(tmp_path, cells, parameters, expected):
    path = text_file(tmp_path, "crp;age\n" + "".join(f"{cell};50\n" for cell in cells))
    assert read(path, [CRP], parameters) == {"crp": expected}


def test_a_first_row_of_limits_is_not_taken_for_units(tmp_path):
    path = text_file(tmp_path, "crp,egfr\n<3,>90\n4.5,55\n5.5,60\n")
    assert drafted(path)[0] == {"crp": None, "egfr": None}
    assert read(path, [CRP, CRP | {"name": "egfr"}]) == {"crp": [3, 4.5, 5.5], "egfr": [90, 55, 60]}


def test_a_workbook_has_limits_among_its_stored_numbers(tmp_path):
    path = workbook(tmp_path, results=[["crp", "age"], ["<3", 50], [4.5, 50], ["neg", 50]])
    assert read(path, [CRP], {"table.values.crp": "NEG->0"}) == {"crp": [3, 4.5, 0]}


@pytest.mark.parametrize(
    ("cell", "message"),
    [("<=50K", "'<=50K' is not a number"), (">3000", "above the declared max"), (">1,000", "thousands")],
)
def test_other_cells_are_still_refused(tmp_path, cell, message):
    with pytest.raises(TableError, match=message):
        read(text_file(tmp_path, f"crp;age\n4.5;50\n{cell};50\n"), [CRP])


def test_the_same_rows_are_held_out_however_a_limit_is_read(tmp_path):
    path = text_file(tmp_path, "crp,age\n" + "".join(f"{'<3' if age % 2 else 4.5},{age}\n" for age in range(100)))
    contexts = [
        context_for(["age"]),
        context_for(["age", CRP]),
        context_for(["age", "crp"], {"table.values.crp": "<3->1"}),
    ]
    first, *others = (context.table(path).test.x[:, 0].tolist() for context in contexts)
    assert others == [first, first] != [[], []]


def test_the_draft_for_an_analysis_leaves_the_choice_to_the_user(tmp_path):
    frame = pd.DataFrame({"crp": [*np.arange(3.5, 30), "<3"], "age": [50, 60] * 14})
    path = text_file(tmp_path, frame.to_csv(index=False))
    assert "learners will refuse: in row 29, '<3' is not a number; to choose one" in drafted(path)[1]
    assert drafted(path, "-p", "table.values.crp=<3->1.5") == ({"crp": None, "age": None}, "")
