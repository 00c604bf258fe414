"""How a project of `metisfl new` holds out rows: by time, by person, or at random."""

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from metisfl_cli.projects.persons import find_person
from tests.unit.cli.learners.new_tables import names, new

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def series(start="2020-01-01", days=1000):
    chance = np.random.default_rng(0)
    return pd.DataFrame({"day": pd.date_range(start, periods=days), "x": chance.random(days), "y": chance.random(days)})


def panel():
    """Return 300 persons with six rows each, whose order is mixed."""
    chance = np.random.default_rng(0)
    persons = pd.DataFrame({"nr": chance.choice(9000, 300, replace=False), "height": chance.integers(8, 18, 300)})
    rows = persons.loc[persons.index.repeat(6)].sample(frac=1, random_state=0)
    return rows.assign(x=chance.random(1800), y=chance.random(1800))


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


def test_a_target_that_does_not_follow_its_date_needs_no_choice():
    said, spec = new([series(), series()])
    assert (spec.table.time, spec.table.columns[0].parts) == (None, ["Weekday", "Month", "Year"])
    assert "--time" not in said


def epidemic(days=600):
    """Return a series with a new level in each month."""
    frame = series(days=days)
    return frame.assign(y=frame.y + np.random.default_rng(1).normal(size=days)[frame.index // 30])


def shops():
    days = epidemic()
    return pd.concat(days.assign(shop=f"s{size}", y=days.y + 50 * size) for size in range(5))


@pytest.mark.parametrize(
    "frame",
    [
        epidemic().sample(frac=1, random_state=0),
        epidemic().assign(y=lambda rows: np.where(rows.y > 0.5, "high", "low")),
        epidemic().assign(day=lambda rows: rows.day.dt.strftime("%d.%m.%Y")),
        epidemic().assign(day=lambda rows: rows.day.dt.strftime("%Y-%m-%dT08:00Z")),
        series(days=100).assign(y=lambda rows: rows.y + rows.index / 10),
        shops(),
    ],
    ids=["mixed rows", "classes", "another format", "UTC", "too short for parts", "shops of different sizes"],
)
def test_a_target_that_follows_a_date_needs_a_choice(frame):
    said, _ = new([frame], exit_code=1)
    assert all(words in said for words in ("follows the date 'day'", "--time day", "--no-time"))
    assert not Path("project").exists()
    _, spec = new([frame], "--no-time")
    assert (spec.table.time, spec.accept) == (None, None)


def spread(frame, **formats):
    """Replace the date with a column for each of these formats."""
    return frame.drop(columns="day").assign(**{name: frame.day.dt.strftime(form) for name, form in formats.items()})


@pytest.mark.parametrize(
    ("days", "formats", "auxiliary"),
    [
        (1000, {"year": "%Y", "month": "%m", "day": "%d"}, []),
        (1000, {"YrSold": "%Y", "MoSold": "%m"}, []),
        (600, {"arrival_year": "%Y", "arrival_month": "%B", "arrival_day_of_month": "%d"}, ["arrival_year"]),
        (360, {"year": "%Y", "month": "%m", "day": "%d"}, ["year", "month"]),
    ],
)
def test_a_date_in_several_columns_needs_the_same_choice(days, formats, auxiliary):
    frame = epidemic(days)
    year = next(iter(formats))
    frames = [spread(frame, **formats).assign(No=7 + 3 * frame.index)]
    said, _ = new(frames, exit_code=1)
    assert all(words in said for words in (f"follows the date '{'/'.join(formats)}'", f"--time {year},"))
    said, spec = new(frames, "--time", year)
    later = frame.day >= spec.table.time.held_out_from
    assert 0.15 <= later.mean() <= 0.25
    assert f"held out: {later.sum()} rows" in said
    assert (spec.table.time.columns, "No" in names(spec)) == (list(formats), False)
    assert [column.name for column in spec.table.columns if column.auxiliary] == auxiliary


def test_weekdays_are_no_days_of_the_month():
    _, spec = new([spread(series(), year="%Y", month="%m", day="%u")], "--time", "year")
    assert spec.table.time.columns == ["year", "month"]


def cohort(heading, years, signal):
    """Return persons with dates of so many years, of which the target is a multiple, beside noise of size 1."""
    chance = np.random.default_rng(0)
    share = chance.random(2000)
    days = pd.Timestamp("1940-01-01") + pd.to_timedelta((share * years * 365).astype(int), unit="D")
    return pd.DataFrame({heading: days, "x": chance.random(2000), "y": signal * share + chance.normal(size=2000)})


def ended_follow_up():
    frame = cohort("last_seen", 5, 0)
    is_alive = frame.y > 0.3
    return frame.assign(last_seen=frame.last_seen.mask(is_alive, frame.last_seen.max()), y=is_alive.astype(int))


@pytest.mark.parametrize(
    "frame",
    [
        cohort("BirthDate", 12, 20),
        cohort("d0", 70, 6),
        cohort("admitted", 5, 1),
        cohort("admitted", 0.2, 0).sort_values("y"),
        ended_follow_up(),
        spread(cohort("day", 12, 20), birth_year="%Y", birth_month="%m"),
        spread(cohort("day", 12, 20), year="%Y"),
        spread(cohort("day", 5, 1), year="%Y", month="%m"),
    ],
    ids=[
        *("children", "adults under any heading", "a slight trend", "sorted by the target", "the end of follow-up"),
        *("months of birth", "years alone", "a slight trend over months"),
    ],
)
def test_birth_dates_and_ordinary_cohorts_need_no_choice(frame):
    assert new([frame])[1].table.time is None


def test_visits_of_one_person_on_consecutive_days_are_no_course_in_time():
    frame = series().assign(patient=lambda rows: rows.index // 5)
    frame["y"] += np.random.default_rng(1).normal(size=200)[frame.patient]
    assert new([frame])[1].table.person == "patient"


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
        (["--time", "year"], 2, "a column 'year' with dates, or with years"),
        (["--time", "x"], 1, "--time needs dates in column 'x'"),
        (["--time", "y"], 2, "must name different columns"),
        (["--time", "once"], 1, "at least two different days"),
        (["--time", "day", "--no-time"], 2, "--no-time excludes --time"),
        (["--exclude", "Y"], 2, "--exclude must name other columns"),
        (["--exclude", "what"], 2, "--exclude: there is no column 'what'"),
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
def test_persons_are_found_by_their_rows_and_held_out(form):
    frame = panel()
    said, spec = new([frame.assign(nr=frame.nr.map(form.format))])
    assert "rows with the same 'nr' are held out together, because 'height' hardly changes" in said
    assert "Note" not in said
    assert (spec.table.person, names(spec)) == ("nr", ["height", "x", "y"])


@pytest.mark.parametrize(
    ("heading", "options"),
    [("nr", ["--no-person"]), ("patient_id", ["--no-person"]), ("nr", ["--category", "nr"]), ("zip", [])],
)
def test_groups_that_are_said_to_be_something_else_are_no_persons(heading, options):
    said, spec = new([panel().rename(columns={"nr": heading})], *options)
    assert spec.table.person is None
    assert "persons:" not in said


def test_persons_with_gaps_that_decide_the_target_need_a_choice():
    frame = panel().assign(y=lambda rows: rows.height + 0.5).drop(columns="height").reset_index(drop=True)
    frame["patient"] = frame.pop("nr").mask(frame.index == 7)
    said, _ = new([frame], exit_code=1)
    assert "row 9, column 'patient': the person is missing" in said
    assert "--no-person" in said


def test_a_column_that_only_differs_between_files_shows_no_persons():
    chance = np.random.default_rng(0)
    frames = [{"class": np.arange(60) % 2 + 2 * site, "mean": np.full(60, chance.random())} for site in range(30)]
    assert find_person(frames, ["class"], ["mean"]) is None


def test_a_number_that_a_quarter_of_the_rows_share_is_no_person():
    frame = panel()
    frame.loc[frame.index < 75, ["nr", "height"]] = [666, 9]
    assert new([frame])[1].table.person is None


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
    assert said.count("rows with the same 'patient_id' are held out together") == 1
    assert "Note" not in said
    assert "site" not in names(spec)


def test_codes_that_are_left_out_are_not_called_a_category():
    frame = series().drop(columns="day").assign(postcode=[f"{number // 2:05}" for number in range(1000)])
    said, _ = new([frame])
    assert "'postcode' is left out" in said
    assert "a category" not in said
