"""Rows for prediction, and the file with their predictions."""

import csv

import numpy as np
import pandas as pd
import pytest

from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.preparation import Preparation
from metisfl.tables.statistics import statistics_of_rows
from metisfl.wire.model_files import PREPARATION_FILE
from metisfl_learner.tables import read_new_rows

RANDOM = np.random.default_rng(0)
COLUMNS = {"price": RANDOM.normal(3e5, 4e4, 200), "energy": RANDOM.normal(4, 1.5, 200)}


def export(folder, target):
    table = TableSpec.model_validate({"columns": [{"name": name} for name in COLUMNS], "target": target})
    preparation = Preparation.of(table, statistics_of_rows(Counted(table, COLUMNS, np.arange(200))))
    (folder / PREPARATION_FILE).write_text(preparation.to_json())
    return folder


@pytest.mark.parametrize("target", COLUMNS)
def test_the_model_stores_the_scale_of_its_target(tmp_path, target):
    rows = read_new_rows(export(tmp_path, target), pd.DataFrame(COLUMNS))
    assert rows.target_scale == pytest.approx((COLUMNS[target].mean(), COLUMNS[target].std()), rel=1e-3)


def test_without_statistics_the_scale_comes_from_the_bounds():
    def preparation(**bounds):
        table = {"columns": [{"name": "x"}, {"name": "y", **bounds}], "target": "y", "scaling": "None"}
        return Preparation.of(TableSpec.model_validate(table), None)

    assert preparation(min="10", max="50").target_scale() == (30, 20)
    with pytest.raises(ValueError, match="declare its min and max"):
        preparation().target_scale()


def test_predictions_are_written_with_the_identifiers_as_the_table_has_them(tmp_path):
    table = tmp_path / "new.csv"
    table.write_text("house no;energy;row\n007;3,5;=1+1\n;;\n12345678901234567890;4,5;Zürich\n", encoding="utf-8")
    rows = read_new_rows(export(tmp_path, "price"), table)
    rows.write_csv(tmp_path / "out.csv", {"prediction": np.array([0.1, 2], np.float32)})
    with (tmp_path / "out.csv").open(encoding="utf-8-sig", newline="") as file:
        assert list(csv.reader(file)) == [
            ["row", "house no", "row (table)", "prediction"],
            ["2", "007", "'=1+1", "0.1"],
            ["4", "12345678901234567890", "Zürich", "2.0"],
        ]
    with pytest.raises(ValueError, match="is the table itself"):
        rows.write_csv(table, {})


def test_an_identifier_that_would_be_rounded_is_not_written(tmp_path):
    rows = read_new_rows(export(tmp_path, "price"), pd.DataFrame({"id": [2**60 + 1], "ward": [7], "energy": [3.5]}))
    rows.write_csv(tmp_path / "out.csv", {"prediction": [1]})
    assert list(pd.read_csv(tmp_path / "out.csv")) == ["row", "ward", "prediction"]
