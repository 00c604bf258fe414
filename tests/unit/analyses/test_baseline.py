"""Baseline tables, against pandas on the pooled rows."""

import numpy as np
import pandas as pd
import pytest

from metisfl.extensions.analysis import AnalysisError
from tests.support.analyses_in_memory import patients, reasons, run

TABLE = {"type": "Table", "by": "arm"}


def lines(result):
    return {(line.column, line.value or line.kind): line.cells for line in result.characteristics}


def test_the_table_equals_that_of_the_pooled_rows():
    frame = patients()
    frame["admitted"] = 1.7e9 + frame.age
    frame.loc[:59, ["age", "stage"]] = np.nan
    frame.loc[100:119, "arm"] = np.nan
    result = run(frame, restarts=True, **TABLE, columns=["age", "stage", "admitted", "ill"])
    found = lines(result)
    assert (result.rows, result.rows_left_out, reasons(result)) == (880, 20, {"RowsLeftOut": []})
    assert ("admitted", "Missing") not in found
    for index, (name, rows) in enumerate(frame.groupby("arm")):
        assert (result.groups[index].name, result.groups[index].rows) == (name, len(rows))
        for column in ("age", "admitted", "ill"):
            cell, values = found[column, "Number"][index], rows[column]
            assert (cell.count, cell.mean) == (values.count(), pytest.approx(values.mean(), rel=1e-12))
            assert cell.deviation == pytest.approx(values.std(), rel=1e-9)
        for value, count in rows.stage.value_counts().items():
            cell = found["stage", value][index]
            assert (cell.count, cell.percent) == (count, pytest.approx(100 * count / len(rows)))
        assert found["age", "Missing"][index].count == rows.age.isna().sum()


def test_by_default_all_columns_are_described_in_one_group():
    result = run(patients(), type="Table")
    assert [(group.name, group.rows) for group in result.groups] == [("All", 900)]
    assert {line.column for line in result.characteristics} == set(patients().columns) - {"site"}


@pytest.mark.parametrize("seed", range(60))
def test_no_small_count_follows_from_the_size_of_a_group(seed):
    random = np.random.default_rng(seed)
    counts = random.choice([0, 1, 2, 10, 11, 12, 40], size=random.integers(2, 6))
    counts[0] += 11
    codes = np.repeat(np.arange(len(counts)), counts)
    kind = pd.Categorical.from_codes(np.where(codes == len(counts) - 1, -1, codes), range(len(counts) - 1))
    result = run(pd.DataFrame({"kind": kind}), type="Table")
    cells = [line.cells[0] for line in result.characteristics]
    for count, cell in zip(counts, cells, strict=False):
        assert not cell.rounded or 11 <= cell.count_least <= count <= cell.count_most
    shown = [cell.count for cell in cells]
    hidden = [count for count, cell in zip(counts, shown, strict=False) if cell is None]
    assert all(cell in (None, count) for count, cell in zip(counts, shown, strict=False))
    assert not any(0 < count < 11 for count in shown if count is not None)
    assert not hidden or (len(hidden) > 1 and sum(hidden) > 11)
    assert bool(hidden) == any(0 < count < 11 for count in counts) == bool(result.problems)


def test_a_small_group_is_neither_summed_nor_shown():
    log = []
    result = run(patients().query("arm == 'placebo' or index < 6"), log=log, **TABLE, columns=["age", "stage"])
    assert (result.rows, result.groups[1].rows, reasons(result)) == (None, None, {"SmallGroup": ["drug"]})
    assert all(not cells[1].model_dump(exclude_defaults=True) for cells in lines(result).values())
    assert not log[-1][1]["moments"][..., 1].any()


@pytest.mark.parametrize("values", [[0] * 97 + [1] * 3, [1] * 97 + [2] * 3, [0] * 99 + [83.5], [0, 1] * 49 + [2, 2]])
def test_a_mean_that_is_a_small_count_is_hidden(values):
    result = run(pd.DataFrame({"flag": values}), type="Table")
    cell = result.characteristics[0].cells[0]
    assert (cell.count, cell.mean, cell.deviation, reasons(result)) == (100, None, None, {"SmallGroup": ["flag"]})


def test_a_mean_does_not_show_how_few_values_are_missing():
    age = patients(200).age.round().where(np.arange(200) > 2)
    number, missing = (line.cells[0] for line in run(pd.DataFrame({"age": age}), type="Table").characteristics)
    assert (number.count_least, number.count_most, missing.count, number.rounded) == (190, 199, None, True)
    assert (number.mean, number.deviation) == pytest.approx((age.mean(), age.std()), abs=0.25)
    # With each count that is possible, some sum of whole years has this rounded mean.
    assert all(abs(round(number.mean * count) / count - number.mean) < 0.1 for count in range(190, 200))
    assert number.mean == round(number.mean, 1)


def test_without_masks_a_site_refuses_small_groups_instead_of_leaving_them_out():
    with pytest.raises(AnalysisError, match="fewer than 11 rows in a group of 'arm'"):
        run(patients(60), masked=False, **TABLE)
    frame = patients()
    with pytest.raises(AnalysisError, match="fewer than 11 values of 'age' in a group"):
        run(frame.assign(age=frame.age[:40]), masked=False, **TABLE)


def quartiles(values, min_count=11):
    result = run(pd.DataFrame({"x": values}), min_count, type="Table", medians=["x"])
    cell = result.characteristics[0].cells[0]
    return cell.lower_quartile, cell.median, cell.upper_quartile


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([0] * 100, (0, 0, 0)),
        ([-2.5] * 50 + [1e19] * 3, (-2.5, -2.5, -2.5)),
        ([1.7e9 + each for each in range(101)], (1.7e9 + 25, 1.7e9 + 50, 1.7e9 + 75)),
        ([each * 1e-9 for each in range(101)], (25e-9, 50e-9, 75e-9)),
        ([1] * 50 + [2] * 50, (1, 1.5, 2)),
        ([1] * 50 + [2] * 50 + [np.nan], (1, 1, 2)),
        (range(30), (None, 14.5, None)),
        ([50] * 50 + [73] + [100] * 50, (50, None, 100)),
    ],
)
def test_quartiles_have_any_scale_and_show_no_few_rows(values, expected):
    assert quartiles(values) == expected


def test_quartiles_of_a_number_that_varies_at_one_site_are_withheld():
    frame = patients()
    frame["dose"] = frame.dose.where(frame.index > 9, 1e9).where(frame.site == 0, 0)
    result = run(frame, min_sites=3, **TABLE, columns=["dose"], medians=["dose"])
    (line,) = result.characteristics
    assert [cell.median for cell in (*line.cells, line.total)] == [None] * 3
    assert reasons(result)["FewSites"] == ["dose"]


def test_only_numbers_of_the_table_have_medians():
    with pytest.raises(
        AnalysisError, match="medians must name numeric columns of the analysis, and 'stage' is not one"
    ):
        run(patients(), **TABLE, medians=["age", "stage"])
