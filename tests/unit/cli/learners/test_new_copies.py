"""Whether `metisfl new` keeps the copies of a row on one side, and how a run from a model keeps that rule."""

import numpy as np
import pandas as pd
import pytest
from safetensors.numpy import save_file

from metisfl.spec import parse_federation
from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import Preparation
from metisfl_cli.projects.copies import with_rule_from_declaration
from metisfl_driver.local.inputs.initial_model import with_initial_model
from tests.unit.cli.learners.new_tables import new

CHANCE = np.random.default_rng(0)
Y = CHANCE.choice(["no", "yes"], 600, p=[0.8, 0.2])
MEASURED = pd.DataFrame(CHANCE.normal(size=(600, 4)).round(2)).add_prefix("lab").assign(y=Y)
ANSWERS = pd.DataFrame(CHANCE.choice(["low", "mid", "high"], (600, 4))).add_prefix("question").assign(y=Y)
NOTES = pd.DataFrame({"note": [f"the patient came back after {days} days" for days in range(600)], "y": Y})
COUNTIES = MEASURED.iloc[CHANCE.integers(100, size=600)].assign(y=Y)


@pytest.mark.parametrize(
    ("rows", "options", "expected"),
    [
        (MEASURED, [], True),
        (pd.concat([MEASURED, *[MEASURED[Y == "yes"]] * 4]), [], True),
        (MEASURED.assign(patient=np.arange(600) // 3), ["--person", "patient"], None),
        (NOTES, ["--text", "note", "--no-person"], True),
        (ANSWERS, [], None),
        (COUNTIES, [], None),
    ],
    ids=["measured", "oversampled", "persons", "texts", "few values", "few combinations of many values"],
)
def test_copies_stay_together_unless_rows_agree_by_chance(rows, options, expected, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    _, spec = new([rows], *(options or ["--no-person"]))
    assert spec.table.copies_together is expected


@pytest.mark.parametrize(("numbers", "rows", "expected"), [(6, 1000, True), (2, 1000, False), (6, 10**6, False)])
def test_a_private_study_decides_from_its_form(numbers, rows, expected):
    columns = [{"name": f"x{index}", "type": "Number", "min": "0", "max": "100"} for index in range(numbers)]
    table = {"columns": [*columns, {"name": "y", "type": "Category", "values": ["no", "yes"]}], "target": "y"}
    assert ("copiesTogether" in with_rule_from_declaration(table, rows)) is expected


@pytest.mark.parametrize(
    ("of_model", "of_spec", "group", "expected"),
    [
        (True, None, {}, True),
        (None, True, {}, None),
        (True, True, {}, True),
        (True, None, {"role": "Evaluator"}, None),
        (True, None, {"role": "Evaluator", "parameters": {"table.evaluateOn": "heldOut"}}, True),
    ],
)
def test_a_run_from_a_model_takes_its_rule(of_model, of_spec, group, expected, tmp_path):
    table = {"columns": [{"name": "x"}, {"name": "y"}], "target": "y", "scaling": "None", "statistics": "Disabled"}
    preparation = Preparation.of(TableSpec.model_validate(table | {"copiesTogether": of_model}), None)
    save_file({"w": np.zeros(1)}, tmp_path / "model.safetensors", {"metisfl.preparation": preparation.to_json()})
    spec = {
        "learner": {"entrypoint": "a:B"},
        "learnerGroups": [{"name": "a", **group}],
        "initialModel": {"from": "File", "file": "model.safetensors"},
        "table": table | ({"copiesTogether": True} if of_spec else {}),
        **({} if group else {"termination": {"maxRounds": 1}}),
    }
    federation = parse_federation(
        {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    )
    assert with_initial_model(federation, tmp_path, tmp_path).spec.table.copies_together is expected
