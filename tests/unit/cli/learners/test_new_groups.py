"""`metisfl new` with large groups of rows, which may be persons or places."""

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.unit.cli.learners.new_tables import new

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def groups(count=60, rows=60):
    """Return groups with a name, a height and a hidden level. Each of their rows has its own x and noise."""
    chance = np.random.default_rng(0)
    each = pd.DataFrame({"wearer": [f"w{number}" for number in range(count)], "level": chance.normal(size=count)})
    table = each.assign(height=chance.normal(170, 9, count).round(1)).loc[each.index.repeat(rows)]
    table = table.assign(x=chance.normal(size=len(table)), noise=chance.normal(size=len(table)))
    return table.reset_index(drop=True).round(3)


def with_target(table, formula, *dropped):
    return table.assign(y=table.eval(formula)).drop(columns=["level", "noise", *dropped])


@pytest.mark.parametrize(
    "frame",
    [
        with_target(groups(), "level > 0"),
        with_target(groups(), "3 * level + x + noise / 2", "height"),
        with_target(groups(), "level + noise / 4").assign(wearer=lambda rows: rows.wearer.str[1:]),
        with_target(groups(600, 80), "level + noise / 4"),
    ],
    ids=["classes", "only by their name", "numbers as names", "a large table"],
)
def test_groups_that_a_model_would_recognise_need_a_choice(frame):
    frames = [frame[: len(frame) // 2], frame[len(frame) // 2 :]]
    said, _ = new(frames, exit_code=1)
    assert all(words in said for words in ("--person wearer, ", "--no-person, "))
    assert not Path("project").exists()


@pytest.mark.parametrize(("options", "person"), [(["--person", "wearer"], "wearer"), (["--no-person"], None)])
def test_either_choice_is_enough(options, person):
    _, spec = new([with_target(groups(), "level > 0")], *options)
    assert (spec.table.person, spec.accept) == (person, None)


def test_a_forecast_is_for_the_same_groups():
    frame = with_target(groups(), "level + noise / 4")
    frame["day"] = np.tile(pd.date_range("2020-01-01", periods=60), 60)
    assert new([frame], "--time", "day")[1].table.person is None


def oversampled():
    frame = with_target(groups(), "noise > 2")
    return pd.concat([frame, *[frame[frame.y]] * 40])


@pytest.mark.parametrize(
    "frame",
    [
        with_target(groups(), "x + noise"),
        with_target(groups(), "level / 3 + x + noise"),
        with_target(groups(), "height + noise"),
        with_target(groups().assign(age=lambda rows: 20 + rows.index // 60), "age + noise", "wearer", "height"),
        with_target(groups(8, 400), "level + noise / 4"),
        oversampled(),
    ],
    ids=["no effect", "a small effect", "an input explains it", "an amount", "a few kinds", "copies"],
)
def test_other_groups_need_no_choice(frame):
    assert "person" not in new([frame])[0]
