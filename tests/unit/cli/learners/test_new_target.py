"""`metisfl new` with a target that an input repeats, or that the sites spell differently."""

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from metisfl.spec import FederationFile
from metisfl_cli.learners import learners_of
from metisfl_learner.tasks.local import local_context
from tests.unit.cli.learners.new_tables import names, new

pytestmark = pytest.mark.extended

CHANCE = np.random.default_rng(0)
X = CHANCE.normal(size=400).round(3)
DIED = CHANCE.random(400) < 0.3
WAGE = CHANCE.lognormal(3, 0.5, 400).round(2)
ROW = np.arange(400)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def table(target, **columns):
    return pd.DataFrame({"x": X, **columns, "y": target})


@pytest.mark.parametrize(
    ("target", "values"),
    [
        (DIED, np.where(DIED, "dead", "alive")),
        (DIED, np.where(DIED ^ (ROW == 5), "dead", "alive")),
        (DIED, DIED * (1 + ROW % 4)),
        (DIED, np.where(DIED, WAGE, np.nan)),
        (WAGE, np.log(WAGE).round(2)),
        (WAGE, (100 - WAGE).round()),
    ],
    ids=["other words", "a typing error", "finer steps", "empty for the living", "a logarithm", "a rounded rest"],
)
def test_an_input_that_repeats_the_target_is_refused_until_it_is_excluded(target, values):
    frames = [table(target, **{"the end": values})]
    said, _ = new(frames, exit_code=1)
    assert "TargetRepeated: " in said
    assert "with --exclude 'the end'. To go on anyway, add --accept TargetRepeated" in said
    assert not Path("project").exists()
    said, spec = new(frames, "--exclude", "The end")
    assert (names(spec), "the end" in said) == (["x", "y"], False)


@pytest.mark.parametrize("ill", [1000, 200, 50], ids=["half", "a tenth", "rare"])
@pytest.mark.parametrize("by_being_empty", [False, True])
@pytest.mark.parametrize(("every", "exit_code"), [(50, 1), (25, 0)], ids=["2 % wrong", "4 % wrong"])
def test_exceptions_are_counted_in_each_class(ill, by_being_empty, every, exit_code):
    row = np.arange(2000)
    is_treated = (row < ill) ^ (row % every == 0)
    dose = np.where(is_treated, np.resize(WAGE, 2000), np.nan) if by_being_empty else is_treated
    said, _ = new([pd.DataFrame({"x": np.resize(X, 2000), "dose": dose, "y": row < ill})], exit_code=exit_code)
    assert ("TargetRepeated" in said) == bool(exit_code)


def test_an_accepted_repetition_stays_an_input():
    _, spec = new([table(DIED, status=DIED)], "--accept", "TargetRepeated")
    assert (names(spec), spec.accept) == (["x", "status", "y"], ["TargetRepeated"])


@pytest.mark.parametrize(
    "frame",
    [
        table(DIED, test=DIED ^ (ROW % 20 == 0)),
        table(DIED, shock=DIED & (ROW % 2 == 0)),
        table(ROW < 5, rare=ROW < 5),
        table(WAGE, last_year=WAGE + X),
        table(WAGE + 1000 * DIED, species=DIED),
        table(WAGE.cumsum(), yesterday=WAGE.cumsum() - WAGE),
        table(ROW // 40 % 2, subject=ROW // 40, age=30 + ROW // 40),
    ],
    ids=["a good test", "one-sided", "five cases", "close", "separate groups", "a running total", "ten persons"],
)
def test_strong_inputs_pass(frame):
    assert "--exclude" not in new([frame])[0]


def test_a_threshold_that_gives_the_classes_gets_a_note():
    assert "column 'wage' separates the classes by itself" in new([table(WAGE > 20, wage=WAGE)])[0]


def spelled(no, yes):
    return table(np.where(DIED, yes, no), smokes=np.where(ROW % 3, no, yes))


def assert_read_as_written(spec):
    assert [column.values for column in spec.table.columns[1:]] == [["no", "yes"]] * 2
    for terms in learners_of(FederationFile.read(Path("project/federation.yaml")).checked()):
        rows = local_context(terms, {}).table(terms.parameters["data"]).frame
        assert list(rows["y"] == "yes") == list(DIED)
        assert list(rows["smokes"] == "yes") == list(ROW % 3 == 0)


def test_the_spellings_of_yes_and_no_are_mapped():
    said, spec = new([spelled(0, 1), spelled("No", "Yes"), spelled("FALSE", "TRUE")])
    assert "Note" not in said
    assert_read_as_written(spec)


@pytest.mark.parametrize(("no", "yes"), [("nein", "ja"), (1, 2)])
def test_a_target_whose_spellings_share_no_value_is_refused_until_it_is_mapped(no, yes):
    frames = [spelled("no", "yes"), spelled("no", "yes").assign(y=np.where(DIED, yes, no))]
    said, _ = new(frames, exit_code=1)
    assert "TargetValuesDiffer: the target 'y' has no, yes in one file" in said
    assert_read_as_written(new(frames, "-p", f"table.values.y={no}->no|{yes}->yes")[1])


@pytest.mark.parametrize(
    ("classes", "options"),
    [
        ([["case"], ["control"]], []),
        ([["a", "b"], ["c", "d"], ["b", "c"]], []),
        ([[0, 1], [2, 3]], []),
        ([["ant", "bee"], ["cat", "dog"]], ["--accept", "TargetValuesDiffer"]),
    ],
)
def test_sites_can_have_different_classes(classes, options):
    said, spec = new([table(np.resize(own, 400)) for own in classes], *options)
    assert "spelling" not in said
    assert set(spec.table.columns[1].values) == {str(value) for own in classes for value in own}


def test_the_many_places_of_each_site_are_no_spellings():
    frames = [table(DIED, street=[f"{town} {'abcdefghijkl'[row % 12]}" for row in ROW]) for town in ("Oslo", "Rome")]
    assert "Note" not in new(frames)[0]


def test_what_other_files_refute_gets_no_note():
    large = table(DIED, days=ROW % 90, smokes=ROW % 2)
    middling = table(DIED, days=ROW * 7 % 97, smokes=0)[:60]
    assert "Note" not in new([large, middling, large[:1]])[0]


@pytest.mark.parametrize(("sizes", "is_noted"), [(WAGE * 50, True), (np.where(ROW % 2, 200, 400) + X, False)])
def test_larger_values_may_only_have_another_unit_if_they_have_the_same_shape(sizes, is_noted):
    said, _ = new([table(DIED, size=WAGE), table(DIED, size=sizes)])
    assert ("another unit" in said) is is_noted


def birds(seed, size, grams=1):
    """Return birds of a species whose lengths are so many times the usual ones."""
    lengths = np.random.default_rng(seed).normal(1, 0.06, (3, 400)) * size
    return table(DIED, wing=240 * lengths[0], tail=200 * lengths[1], weight=grams * 400 * lengths[2] ** 3)


@pytest.mark.parametrize(
    ("size", "grams", "is_noted"), [(1.4, 1, False), (1, 2.2, True), (1.4, 1000, True)], ids=["species", "unit", "both"]
)
def test_another_species_has_no_other_unit(size, grams, is_noted):
    said, _ = new([birds(0, 1), birds(1, 1), birds(2, size, grams)])
    assert ("column 'weight' may have another unit" in said, said.count("Note")) == (is_noted, is_noted)


@pytest.mark.parametrize(
    ("values", "is_noted"),
    [
        ([["Umbria", "Liguria"], ["Sicily", "Apulia", "Calabria"]], False),
        ([["Africa"], ["Asia", "Europe", "Oceania"], ["Asia", "Europe"]], False),
        ([["male", "female"], ["Mann", "Frau"]], True),
        ([["male", "female", "diverse"], ["male", "female"], ["Mann", "Frau"]], True),
    ],
)
def test_the_regions_of_each_site_are_no_spellings(values, is_noted):
    assert ("one spelling" in new([table(DIED, kind=np.resize(own, 400)) for own in values])[0]) is is_noted


@pytest.mark.parametrize(
    ("values", "is_optional"),
    [([8], True), ([40], True), ([150], False), ([400, 400, 8], True), ([150, 150, 150], False)],
    ids=["few", "few for three learners", "enough", "too few sites for masks", "enough at all sites"],
)
def test_a_number_that_may_have_no_statistics_is_optional_so_that_the_run_goes_on(values, is_optional):
    _, spec = new([table(DIED, drinks=np.where(count > ROW, WAGE, np.nan)) for count in values])
    assert [column.name for column in spec.table.columns if column.optional] == ["drinks"] * is_optional


def test_a_site_whose_only_row_is_held_out_trains_on_it():
    new([table(DIED), table(DIED)])
    terms = learners_of(FederationFile.read(Path("project/federation.yaml")).checked())[0]
    context = local_context(terms, {})
    prepared = context.table(table(DIED)[:1], held_out=0.999)
    assert (len(prepared.train.y), len(prepared.test.y)) == (1, 0)
