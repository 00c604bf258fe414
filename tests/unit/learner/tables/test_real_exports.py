"""Tables with other units, codes, many values, many columns, or a column that one site lacks."""

import json
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pandas as pd
import pytest
import yaml
from click.testing import CliRunner

from metisfl.api.statistics import ColumnStatistics, StatisticsDocument
from metisfl.sites.policy import PolicySpec
from metisfl.spec.derived import Recipe, read_table
from metisfl.spec.table import TableSpec
from metisfl.tables.kept_scaling import with_scaling_of
from metisfl.tables.preparation import Preparation
from metisfl.tables.units import Spread, has_other_unit
from metisfl_cli.commands.new import new
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_reader import files
from metisfl_reader.errors import TableError
from tests.unit.learner.tables.sites import category, context_for, drafted, read, text_file

pytestmark = pytest.mark.extended

GENES = {"name": "genes", "names": [f"g{number}" for number in range(600)], "min": "-9", "max": "9"}
POOLED = {**category("airline", "AA", "UA", "rest"), "other": "rest"}


def created(folder: Path, *options: str, **sites: pd.DataFrame) -> tuple[dict, list[str]]:
    """Run `metisfl new` for the target y. Returns the entries of the table by their names, and the notes."""
    arguments = [str(folder / "project"), "--target", "y", *options]
    for name, rows in sites.items():
        rows.to_csv(folder / f"{name}.csv", index=False)
        arguments += ["--data", str(folder / f"{name}.csv")]
    result = CliRunner().invoke(new, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    table = yaml.safe_load((folder / "project/federation.yaml").read_text())["spec"]["table"]
    return {column["name"]: column for column in table["columns"]}, result.stderr.replace(f"{folder}/", "").splitlines()


def site(seed: int, rows: int = 200, **columns) -> pd.DataFrame:
    chance = np.random.default_rng(seed)
    return pd.DataFrame({"heat": chance.normal(60, 8, rows), "y": chance.exponential(4, rows), **columns}).round(2)


def test_new_names_the_site_and_the_column_with_another_unit(tmp_path):
    celsius = site(2).assign(heat=lambda rows: (rows.heat - 32) / 1.8)
    hours = site(3).assign(y=lambda rows: rows.y * 24)
    _, notes = created(tmp_path, a=site(0), b=site(1), c=celsius, d=hours, e=site(4))
    assert [note.split(" may have another unit")[0] for note in notes] == [
        "Note: c.csv: column 'heat'",
        "Note: d.csv: column 'y'",
    ]


def test_new_converts_to_one_of_two_files_and_tells_them_apart_by_their_folders(tmp_path):
    for name in ("north", "south"):
        (tmp_path / name).mkdir()
    other = site(1).assign(heat=lambda rows: (rows.heat - 32) / 1.8, y=lambda rows: rows.y * 24)
    _, [note] = created(tmp_path, **{"north/export": site(0), "south/export": other})
    assert note.startswith("Note: south/export.csv: each of the columns 'heat', 'y' may have another unit")
    assert note.endswith(" in north/export.csv")


@pytest.mark.parametrize(
    ("values", "others"),
    [
        ([*np.linspace(1, 9, 99), 90_000], Spread(5, 3, 4)),
        (np.linspace(2015, 2020, 50), Spread(2003, 2, 2003)),
        ([70, 80, 90], Spread(5, 3, 4)),
        ([0] * 50, Spread(240, 50, 235)),
        (range(300_000, 302_000, 10), Spread(100_900, 500, 100_900)),
    ],
    ids=["an outlier", "later years", "few values", "a constant", "serial numbers"],
)
def test_other_differences_are_no_other_unit(values, others):
    assert not has_other_unit(np.array(values, float), others)


def test_a_site_converts_a_column_after_its_markers_and_before_the_bounds(tmp_path):
    path = text_file(tmp_path, "heat\n0\n37\n-999\n100\n")
    parameters = {"table.factor.heat": "9/5", "table.offset.heat": "32", "table.missing.heat": "-999"}
    converted = read(path, [{"name": "heat", "min": "32", "max": "212"}], parameters)
    assert converted["heat"] == [32, pytest.approx(98.6), None, 212]
    with pytest.raises(TableError, match=r"'100\.0' is above the declared max of 200 after its conversion"):
        read(path, [{"name": "heat", "min": "0", "max": "200"}], parameters)


def test_a_conversion_does_not_change_which_rows_are_held_out(tmp_path):
    path = text_file(tmp_path, site(0).to_csv(index=False))
    plain, doubled = (context_for(["heat"], own).table(path, held_out=0.3) for own in ({}, {"table.factor.heat": "2"}))
    np.testing.assert_array_equal(2 * plain.test.x, doubled.test.x)


@pytest.mark.parametrize(
    ("column", "factor", "problem"),
    [("n", "0,5", "must be a number"), ("n", "1/0", "must be a number"), ("n", "0", "not be 0"), ("c", "2", "numbers")],
)
def test_a_wrong_conversion_is_refused(column, factor, problem, tmp_path):
    with pytest.raises(TableError, match=problem):
        read(text_file(tmp_path, "n,c\n1,a\n"), ["n", category("c", "a")], {f"table.factor.{column}": factor})


def test_under_a_policy_only_the_site_converts_a_column():
    parameters = {"table.factor.time": "1000"}
    PolicyRules(PolicySpec(), own_parameters=parameters)._check_table_options(parameters)
    with pytest.raises(PolicyError, match="only the site may set"):
        PolicyRules(PolicySpec())._check_table_options(parameters)


@pytest.mark.parametrize(
    ("name", "cells", "values", "note"),
    [
        ("home", ["02134", "10001", "00501"], ["00501", "02134", "10001"], "leading zeros"),
        ("ICD9", ["250.01", "401.9", "V57"], ["250.01", "401.9", "V57"], "names a code"),
        ("DiagnosisCode", [250, 401, 428], ["250", "401", "428"], "names a code"),
        ("occ10", [20, 4700, 310], None, "--category COLUMN"),
        ("home", [98101, 98052, 98004], None, "--category COLUMN"),
        ("lines of code", [20, 4700, 310], None, ""),
        ("year", [1999, 2004, 2011], None, ""),
        ("salary", [30000, 45000, 52500], None, ""),
    ],
)
def test_codes_are_not_amounts(name, cells, values, note, tmp_path):
    found, notes = drafted(text_file(tmp_path, site(0, 60, **{name: cells * 20}).to_csv(index=False)))
    assert found[name] == values
    assert note in notes
    assert bool(note) == bool(notes)


def test_the_option_makes_a_category_of_codes(tmp_path):
    path = text_file(tmp_path, site(0, 60, occ=[20, 4700, 310] * 20).to_csv(index=False))
    assert drafted(path, "--category", "OCC") == ({"heat": None, "y": None, "occ": ["20", "310", "4700"]}, "")
    assert "there is no column 'job'" in drafted(path, "--category", "job")[1]


def test_codes_stay_one_category_if_a_site_has_lost_their_zeros(tmp_path):
    sites = {"a": site(0, 60, home=["02134", "10001", "00501"] * 20), "b": site(1, 60, home=[2134, 10001, 501] * 20)}
    assert created(tmp_path, **sites)[0]["home"]["values"] == ["00501", "02134", "10001"]


def test_the_values_that_are_common_in_all_files_together_are_declared(tmp_path):
    sites = {
        name: site(seed, 400, airline=["AA"] * 94 + ["UA"] * 6 + [f"{name}{number}" for number in range(300)])
        for seed, name in enumerate("ab")
    }
    columns, (note,) = created(tmp_path, **sites)
    assert columns["airline"] == {**category("airline", "AA", "UA", "(other)"), "other": "(other)"}
    assert "2 of 602 values are declared" in note


def test_a_value_of_one_person_is_not_common(tmp_path):
    streets = ["Main"] * 100 + ["Elm"] * 20 + [f"s{number}" for number in range(280)]
    patients = [*range(100), *[100] * 20, *range(101, 381)]
    columns, _ = created(tmp_path, a=site(0, 400, street=streets, patient_id=patients))
    assert columns["street"]["values"] == ["Main", "(other)"]


def test_thousands_of_values_are_declared(tmp_path):
    items = [f"item{number}" for number in range(3000)] * 11
    columns, _ = created(tmp_path, a=site(0, len(items), item=items))
    assert set(columns["item"]["values"]) == {*items, "(other)"}


def test_undeclared_values_are_pooled_and_missing_ones_stay_missing(tmp_path):
    path = text_file(tmp_path, "airline,n\nua,1\nLH,1\n,1\nNA,1\n")
    assert read(path, [POOLED]) == {"airline": ["UA", "rest", None, None]}


def test_one_entry_declares_the_numbers_of_a_wide_table(tmp_path):
    genes = pd.DataFrame(np.random.default_rng(0).normal(size=(40, 600)).round(2), columns=GENES["names"])
    columns, _ = created(tmp_path, a=genes.assign(y=["kidney", "liver"] * 20))
    assert [entry.get("names") for entry in columns.values()] == [None, GENES["names"]]
    assert read(tmp_path / "a.csv", [GENES]) == genes.to_dict("list")


@pytest.mark.parametrize(
    ("rows", "labels", "is_linear"), [(60, ["a", "b"], True), (300, ["a", "b"], False), (60, [0.5, 1.5], False)]
)
def test_a_classifier_with_more_columns_than_rows_is_linear(rows, labels, is_linear, tmp_path):
    genes = pd.DataFrame(np.random.default_rng(0).normal(size=(rows, 250))).add_prefix("g")
    created(tmp_path, a=genes.assign(y=labels * (rows // 2)))
    assert f"LINEAR_CLASSIFIER = {is_linear}" in (tmp_path / "project/learner.py").read_text()


@pytest.mark.parametrize(
    ("rows", "columns", "many_rows", "local_rounds"),
    [(60, 250, 5000, 0), (90, 5, 5000, 0), (120, 5, 5000, 10), (90, 5, 30, 10)],
)
def test_a_small_table_with_few_rows_for_each_column_has_no_local_rounds(
    rows, columns, many_rows, local_rounds, tmp_path, monkeypatch
):
    monkeypatch.setattr("metisfl_cli.projects.template._MANY_ROWS", many_rows)
    genes = pd.DataFrame(np.random.default_rng(0).normal(size=(rows, columns))).add_prefix("g")
    created(tmp_path, a=genes.assign(y=["a", "b"] * (rows // 2)))
    training = yaml.safe_load((tmp_path / "project/federation.yaml").read_text())["spec"]["training"]
    assert training["gradientSteps"]["localRounds"] == local_rounds


AMOUNTS = [3.5 + number for number in range(100)]


@pytest.mark.parametrize(
    ("first", "second"),
    [(AMOUNTS, [*AMOUNTS[:20], *["<3"] * 80]), (["<3", 4] * 50, AMOUNTS), (["<3"] * 100, [*AMOUNTS[1:], ">1000"])],
    ids=["mostly limits", "few values at one site", "only limits at one site"],
)
def test_new_reads_a_result_beyond_a_limit_as_that_limit(first, second, tmp_path):
    columns, notes = created(tmp_path, a=site(0, 100, crp=first), b=site(1, 100, crp=second))
    assert columns["crp"] == {"name": "crp", "type": "Number", "detectionLimits": True}
    assert "(detectionLimits): '<3' is read as 3" in notes[0]
    assert yaml.safe_load((tmp_path / "project/federation.yaml").read_text())["spec"]["table"]["missingIndicators"]


@pytest.mark.parametrize("bands", [["<=50K", ">50K"], ["<5", ">=5"], ["0", "1", "2", ">2"], ["18-65", "<18", ">65"]])
def test_bands_stay_categories(bands, tmp_path):
    columns, _ = created(tmp_path, a=site(0, 120, band=np.resize(bands, 120)), b=site(1, 120, band=bands[0]))
    assert columns["band"] == category("band", *bands)


def test_a_target_beyond_a_limit_needs_the_user_s_number(tmp_path):
    rows = site(0, 100).assign(y=[*AMOUNTS[1:], "<3"])
    with pytest.raises(AssertionError, match="'<3' is not a number"):
        created(tmp_path, a=rows)
    assert created(tmp_path, "-p", "table.values.y=<3->1.5", a=rows)[0]["y"] == {"name": "y", "type": "Number"}


def test_the_listed_numbers_of_a_wide_table_keep_their_limits(tmp_path):
    genes = pd.DataFrame(np.random.default_rng(0).normal(size=(40, 600)).round(2), columns=GENES["names"])
    columns, _ = created(tmp_path, a=genes.assign(y=["kidney", "liver"] * 20, g7=[*AMOUNTS[:39], "<3"]))
    assert [entry["names"] for entry in columns.values() if "detectionLimits" in entry] == [["g7"]]


def test_new_parses_each_file_once_and_says_how_far_it_is(tmp_path, monkeypatch):
    shown = []
    monkeypatch.setattr("metisfl_cli.projects.tables.status_line", lambda: nullcontext(shown.append))
    monkeypatch.setattr(files, "read_delimited", Mock(wraps=files.read_delimited))
    created(tmp_path, a=site(0), b=site(1))
    assert files.read_delimited.call_count == 2
    assert f"reading {tmp_path / 'a.csv'}: 200 rows" in shown
    assert shown[-1] == f"examining {tmp_path / 'b.csv'}: 2 of 2 columns"


def test_a_large_file_gives_the_same_project_as_a_small_one(tmp_path_factory, monkeypatch):
    rows = site(0, id=range(200), ward=["é", "b"] * 100, dose=[1.5, np.nan] * 100)
    expected = created(tmp_path_factory.mktemp("small"), a=rows)
    monkeypatch.setattr(files, "_LARGE_HEAD_BYTES", 100)
    monkeypatch.setattr("metisfl.tables.threads.LEAST_ROWS", 10)
    monkeypatch.setattr("metisfl_reader.draft._FIRST_ROWS", 10)
    assert created(tmp_path_factory.mktemp("large"), a=rows) == expected


def test_a_row_that_equals_a_sum_in_two_of_many_columns_is_no_total(tmp_path):
    genes = pd.DataFrame(np.random.default_rng(0).normal(size=(9, 600)).round(2), columns=GENES["names"])
    genes["g0"] = genes["g1"] = [1] * 8 + [8]
    assert len(read(text_file(tmp_path, genes.to_csv(index=False)), [GENES])["g0"]) == 9


@pytest.mark.parametrize("derived", [None, [{"name": "both", "value": "g1 + g599"}]])
def test_listed_columns_travel_as_one_entry(derived):
    recipe = Recipe.model_validate({"table": {"columns": [{"name": "age"}, GENES]}, "derived": derived})
    assert json.loads(recipe.declaration())["columns"][1] == {**GENES, "type": "Number"}
    names = [column.name for column in read_table(recipe.declaration()).columns]
    assert names[:601] == ["age", *GENES["names"]]


def test_a_policy_sees_each_listed_column():
    declaration = Recipe.model_validate({"table": {"columns": [GENES]}}).declaration()
    policy = PolicySpec.model_validate({"table": {"columns": ["genes", *GENES["names"][:-1]]}})
    with pytest.raises(PolicyError, match="may not read the column 'g599'"):
        PolicyRules(policy).check_table(declaration, collects=True)


@pytest.mark.parametrize(
    ("table", "problem"),
    [
        ({"columns": [GENES, {"name": "G1"}]}, "two columns are named"),
        ({"columns": [GENES], "target": "genes"}, "no column, target or event may have its name"),
        ({"columns": [{"name": "n", "names": [f"{n:099}" for n in range(4100)]}]}, "400000 bytes"),
        ({"columns": [{**POOLED, "names": ["a"]}]}, "must have the type Number"),
        ({"columns": [{**POOLED, "other": "else"}]}, "not one of its values"),
    ],
)
def test_a_wrong_declaration_is_refused(table, problem):
    with pytest.raises(ValueError, match=problem):
        TableSpec.model_validate(table)


def test_a_column_that_one_file_lacks_is_optional(tmp_path):
    columns, (note,) = created(tmp_path, a=site(0, crp=np.arange(200) / 7), island=site(1))
    assert columns["crp"] == {"name": "crp", "type": "Number", "optional": True}
    assert note.startswith("Note: island.csv: column 'crp' is not there")


@pytest.mark.parametrize("lowest", [0, -0.5])
def test_a_target_that_is_never_negative_gets_no_negative_prediction(lowest, tmp_path):
    torch = pytest.importorskip("torch")
    rows = site(0)
    rows.loc[0, "y"] = lowest
    created(tmp_path, a=rows)
    code: dict = {}
    exec((tmp_path / "project/learner.py").read_text(), code)
    model = code["build_model"](type("Table", (), {"features": ["heat"], "classes": [], "target_scale": (4.0, 4.0)}))
    torch.nn.init.constant_(model.last[1].bias, -50)
    assert (model(torch.zeros(1, 1)).item() >= 0) == (lowest == 0)

    # The loss is lowest for the mean, and not for the median or the geometric mean.
    targets = torch.tensor([0.0, 0, 1, 2, 17])
    losses = {guess: model.loss(torch.full((5,), guess), targets).item() for guess in (1.0, 3.9, 4.0, 4.1)}
    assert min(losses, key=losses.get) == 4


def test_an_optional_number_without_statistics_has_no_effect_until_it_has_some():
    table = TableSpec.model_validate({"columns": [{"name": "dose", "optional": True}]})
    preparation = Preparation.model_validate_json(Preparation.of(table, None).to_json())
    assert preparation.inputs({"dose": np.array([-3, 1e15, np.nan])}, np.arange(3)).tolist() == [[0], [0], [0]]
    dose = ColumnStatistics.model_construct(name="dose", mean=5.0, deviation=2.0)
    later = with_scaling_of(preparation, table, StatisticsDocument.model_construct(columns=[dose]))
    assert Preparation.of(table, later).inputs({"dose": np.array([9.0])}, np.arange(1)).tolist() == [[2]]
