"""How a project of `metisfl new` holds out rows: by time, by person, or at random."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

from metisfl.spec import FederationFile
from metisfl_cli.main import main

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def new(frames, *options, exit_code=0):
    """Return what the command prints, and the spec that it writes."""
    arguments = ["new", "project", "--target", "y", *options]
    for name, frame in zip("abc", frames, strict=False):
        frame.to_csv(f"{name}.csv", index=False)
        arguments += ["--data", f"{name}.csv"]
    result = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output, None if exit_code else FederationFile.read(Path("project/federation.yaml")).checked().spec


def series(start="2020-01-01", days=1000):
    chance = np.random.default_rng(0)
    return pd.DataFrame({"day": pd.date_range(start, periods=days), "x": chance.random(days), "y": chance.random(days)})


def panel():
    """Return 300 persons with six rows each, whose order is mixed."""
    chance = np.random.default_rng(0)
    persons = pd.DataFrame({"nr": chance.choice(9000, 300, replace=False), "height": chance.integers(8, 18, 300)})
    rows = persons.loc[persons.index.repeat(6)].sample(frac=1, random_state=0)
    return rows.assign(x=chance.random(1800), y=chance.random(1800))


def names(spec):
    return [column.name for column in spec.table.columns]


def test_all_sites_share_one_date_and_get_the_elapsed_time():
    frames = [series(), series("2020-06-01")]
    said, spec = new(frames, "--time", "DAY")
    date = spec.table.time.held_out_from
    later = pd.concat(frames).day >= date
    assert date.endswith("-01")
    assert 0.15 <= later.mean() <= 0.25
    assert f"held out: {later.sum()} rows from {date} on; {(~later).sum():,} earlier ones" in said
    assert spec.table.columns[0].parts == ["Weekday", "Month", "Elapsed"]
    assert "Note" not in said


def test_without_the_option_dates_are_declared_as_before_and_a_note_names_it():
    said, spec = new([series(), series()])
    assert (spec.table.time, spec.table.columns[0].parts) == (None, ["Weekday", "Month", "Year"])
    assert said.count("at random, so the metrics do not describe a later period") == 1
    assert "--time" in said


def test_a_training_period_without_all_seasons_gets_a_note_and_no_months():
    said, spec = new([series(days=370)], "--time", "day")
    assert "cannot learn the seasons" in said
    assert spec.table.columns[0].parts == ["Weekday", "Elapsed"]


def test_a_date_without_parts_still_divides_the_rows():
    _, spec = new([series(days=60)], "--time", "day")
    assert (spec.table.time.held_out_from, spec.table.columns[0].parts) == ("2020-02-18", None)


def test_sites_without_a_side_are_named():
    said, spec = new([series(), series(days=200), series("2022-08-01", 50)], "--time", "day")
    assert "b.csv: there are no held-out rows" in said
    assert "c.csv: there are no training rows" in said
    assert [group.evaluates_only for group in spec.learner_groups] == [False, False, True]


def test_time_and_persons_together_count_the_unused_rows():
    frame = panel().assign(day=pd.date_range("2020-01-01", periods=1800))
    said, spec = new([frame], "--time", "day", "--person", "nr")
    assert (spec.table.person, "nr" in names(spec)) == ("nr", False)
    assert "stay unused" in said


@pytest.mark.parametrize(
    ("options", "exit_code", "message"),
    [
        (["--time", "when"], 2, "has no column 'when' with dates"),
        (["--time", "x"], 1, "--time needs dates in column 'x'"),
        (["--time", "y"], 2, "must name different columns"),
        (["--time", "once"], 1, "at least two different days"),
        (["--person", "who"], 1, "there is no column 'who'; the headings begin "),
        (["--person", "gasp"], 1, "there is no column 'gasp'; did you mean 'gaps'?"),
        (["--person", "gaps"], 1, "the person is missing"),
    ],
)
def test_an_option_that_does_not_fit_the_file_is_refused(options, exit_code, message):
    frame = series(days=100).assign(once="2020-01-01", gaps=[None, *range(99)])
    assert message in new([frame], *options, exit_code=exit_code)[0]
    assert not Path("project").exists()


@pytest.mark.parametrize("form", ["{}", "P{:05}"])
def test_persons_are_found_by_their_rows_and_do_not_change_the_split(form):
    frame = panel()
    said, spec = new([frame.assign(nr=frame.nr.map(form.format))])
    assert "'nr' is left out, because it seems to identify persons: 'height'" in said
    assert "--person nr" in said
    assert said.count("Note") == 1
    assert (spec.table.person, names(spec)) == (None, ["height", "x", "y"])


def test_amounts_and_periods_that_determine_another_column_stay_inputs():
    chance = np.random.default_rng(0)
    age = chance.integers(18, 90, 900)
    week = np.arange(900) // 9
    columns = {"age": age, "square": age**2, "band": age // 10, "week": week, "rain": chance.random(100)[week]}
    said, spec = new([pd.DataFrame({**columns, "y": chance.random(900)})])
    assert "person" not in said
    assert names(spec) == [*columns, "y"]


def test_each_fact_about_several_files_is_said_once():
    frames = [panel()[:size].rename(columns={"nr": "patient_id"}) for size in (1800, 1500, 1200)]
    for site, frame in zip(("north", "south", "west"), frames, strict=True):
        frame["site"] = site
        frame["grade"] = ["rare here"] * 5 + ["usual"] * (len(frame) - 5)
    said, spec = new(frames)
    (note,) = [line for line in said.splitlines() if line.startswith("Note")]
    assert "'patient_id' becomes table.person" in note
    assert "site" not in names(spec)


def test_codes_that_are_left_out_are_not_called_a_category():
    frame = series().drop(columns="day").assign(postcode=[f"{number // 2:05}" for number in range(1000)])
    said, _ = new([frame])
    assert "'postcode' is left out" in said
    assert "a category" not in said
