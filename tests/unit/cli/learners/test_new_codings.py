"""`metisfl new` with codes for missing values, a class named NA, and files that code two classes differently."""

import shlex
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from metisfl.spec import FederationFile
from metisfl_cli.learners import learners_of
from metisfl_cli.projects.codings import missing_codes
from metisfl_learner.tasks.local import local_context
from tests.unit.cli.learners.new_tables import new

pytestmark = pytest.mark.extended

CHANCE = np.random.default_rng(0)
X = CHANCE.normal(size=400).round(3)
ILL = (CHANCE.random(400) < 0.3).astype(int)
PRESSURE = CHANCE.integers(80, 181, 400)
INCOME = CHANCE.lognormal(10, 1, 400).round()
ROW = np.arange(400)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def table(target, **columns):
    return pd.DataFrame({"x": X, **columns, "y": target})


def advised(said):
    """Return the options -p that a message names."""
    values = [shlex.split(text.split(", ")[0].split(". ")[0])[0] for text in said.split("-p ")[1:]]
    return [f"--parameters={value}" for value in values]


def read_by_sites(name):
    """Return a column as each learner of the project reads it, without missing values."""
    learners = learners_of(FederationFile.read(Path("project/federation.yaml")).checked())
    return [list(local_context(terms, {}).table(terms.parameters["data"]).frame[name].dropna()) for terms in learners]


@pytest.mark.parametrize(
    ("values", "codes"),
    [
        (PRESSURE, [-99]),
        (PRESSURE, [-99, 999]),
        (PRESSURE, [997, 998, 999]),
        (PRESSURE, [-1]),
        (PRESSURE, [32767]),
        (X, [99.9]),
        (INCOME, [-9]),
        (ILL, [9]),
        (1 + ROW % 5, [9]),
    ],
)
def test_repeated_numbers_far_from_all_others_are_codes(values, codes):
    found = missing_codes(np.concatenate([values, np.repeat(codes, 5), [np.nan]]))
    assert found == (codes, 5 * len(codes), values.min(), values.max())


@pytest.mark.parametrize(
    "values",
    [
        [*PRESSURE, 999],
        [*PRESSURE + 1000, *[0] * 100],
        [*range(18, 100), 99, 99],
        [*INCOME, *[999] * 9],
        [*INCOME, *[2 * INCOME.max()] * 9],
        ROW % 3 - 1,
        ROW % 10,
        [0, 99] * 9,
        [1, 10, 100, 1000] * 9,
        [np.nan] * 9,
    ],
    ids=["once", "zeros", "ages", "among others", "a cap", "signs", "digits", "two values", "doses", "empty"],
)
def test_other_numbers_are_no_codes(values):
    assert missing_codes(np.array(values, float)) is None


@pytest.mark.parametrize("target", [PRESSURE, ILL], ids=["amounts", "classes"])
def test_a_code_in_the_target_is_refused_until_it_is_named(target):
    frames = [table(target), table(np.where(ROW % 25, target, -99))]
    said, _ = new(frames, exit_code=1)
    assert "in the target 'y', 16 rows have -99" in said
    said, _ = new(frames, advised(said)[0])
    assert "16 of 800 are left out; 'y' is '-99' in 16" in said
    assert [float(value) for value in read_by_sites("y")[1]] == list(target[ROW % 25 > 0])


def test_a_far_value_that_is_real_stays_without_a_trace_in_the_project():
    target = np.where(ROW % 25, PRESSURE, 999)
    said, _ = new([table(target)] * 2, exit_code=1)
    _, spec = new([table(target)] * 2, advised(said)[1])
    assert (spec.accept, read_by_sites("y")[0]) == (None, list(target))
    assert "table.missing" not in Path("project/federation.yaml").read_text()


def test_a_code_in_an_input_gets_a_note_that_names_it_as_it_is_written():
    frames = [table(ILL, pressure=np.where(ROW % 25, PRESSURE, 999))]
    said, _ = new(frames, "-p", "table.factor.pressure=0.133")
    assert "column 'pressure' may have a code for missing values: 16 rows have 999" in said
    assert advised(said) == ["--parameters=table.missing.pressure=999"]


@pytest.mark.parametrize("pair", [(1, 2), (-1, 1), (2, 4)])
def test_two_codings_of_the_classes_are_refused_until_one_file_is_mapped(pair):
    frames = [table(ILL), table(np.take(pair, ILL)), table(ILL)]
    said, _ = new(frames, exit_code=1)
    assert f"TargetValuesDiffer: the target 'y' has {pair[0]} and {pair[1]} in " in said
    assert advised(said) == [f"--parameters=b.csv:table.values.y={pair[0]}->0|{pair[1]}->1"]
    _, spec = new(frames, *advised(said))
    assert spec.table.columns[1].values == ["0", "1"]
    assert read_by_sites("y") == [list(map(str, ILL))] * 3


@pytest.mark.parametrize(
    "classes", [[(0, 1), (0, 2)], [(0, 1), (1, 2), (0, 2)], [(0, 1), (1, 2), (0, 1, 2)], [(1,), (1, 2)]]
)
def test_sites_can_lack_a_class(classes):
    assert "table.values" not in new([table(np.resize(own, 400)) for own in classes])[0]


def test_two_codings_of_an_input_get_a_note():
    frames = [table(PRESSURE, sex=ILL), table(PRESSURE, sex=ILL + 1)]
    said, _ = new(frames)
    assert "column 'sex' may have two codings" in said
    Path("project").rename("first")
    assert "Note" not in new(frames, *advised(said))[0]
    assert read_by_sites("sex") == [list(map(str, ILL))] * 2


def test_a_parameter_for_an_unknown_file_is_refused():
    assert "'z.csv' must name one of the files" in new([table(ILL)], "-p", "z.csv:table.decimal=.", exit_code=2)[0]


@pytest.mark.parametrize(("answer", "classes"), [(0, ["AS", "EU", "NA"]), (1, ["AS", "EU"])])
def test_many_targets_of_na_need_an_answer(answer, classes):
    markets = np.resize(["AS", "EU", "NA"], 400)
    said, _ = new([table(markets)] * 2, exit_code=1)
    assert "266 of 800 rows have NA as their target 'y'. Is that a class" in said
    _, spec = new([table(markets)] * 2, advised(said)[answer])
    assert spec.table.columns[1].values == classes
    assert read_by_sites("y")[0] == [market for market in markets if market in classes]


@pytest.mark.parametrize(
    ("target", "every"), [(PRESSURE, 4), (ILL, 4), (np.take(["no", "yes"], ILL), 4), (np.take(["AS", "EU"], ILL), 20)]
)
def test_other_rows_without_a_target_are_counted_by_their_markers(target, every):
    cells = np.select([ROW % every == 0, ROW == 1], ["NA", ""], target.astype(str))
    said, _ = new([table(cells)])
    assert f"{400 // every + 1} of 400 are left out; 'y' is 'NA' in {400 // every}, empty in 1" in said
