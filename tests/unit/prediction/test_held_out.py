"""`--held-out` gives exactly the rows that a learner's code has got as held-out ones."""

import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pandas as pd
import pytest

from metisfl.host.row_hashes import prepare_folder, read_key
from metisfl.spec import parse_federation
from metisfl_cli.learners import learners_of
from metisfl_learner.tables.row_hashes import HashedTables
from metisfl_learner.tables.splitting import Splitting
from metisfl_learner.tables.table import Table
from metisfl_learner.tasks.local import local_context
from tests.unit.prediction.stored_runs import command, federation, inputs, network, project, table, train

DECLARED = table()
DECLARED["columns"] = [*DECLARED["columns"][:2], DECLARED["columns"][2] | {"other": "b"}, DECLARED["columns"][3]]


@pytest.fixture
def rows(patients):
    """Many rows are equal, a few lack the target, and too few have the ward `a` for a site to keep it."""
    frame = patients.assign(age=patients.age // 30, weight=70, outcome=np.where(patients.index % 17, 90, np.nan))
    frame["ward"] = np.where(frame.index % 25, "b", "a")
    frame.to_csv("site.csv", index=False)
    return frame


@pytest.fixture
def model():
    project()
    model = network(1)
    train(model, table=DECLARED)
    return lambda frame: 100 + 20 * model(inputs(frame)).detach().numpy()[:, 0]


def held_out_by_learner(file, state_dir, spec=None, **access):
    """Read a file as a learner does, and return the numbers of the rows that its code gets as held-out ones."""
    (terms,) = learners_of(parse_federation(federation(**spec or {"table": DECLARED})))
    Path(state_dir).mkdir(parents=True)
    context = local_context(terms, {})
    context.table(file)  # Alone, it computes the statistics that a controller would send.
    tables = replace(context.tables, alone=False, splitting=Splitting(state_dir=Path(state_dir), uids=["u"]), **access)
    with patch("metisfl_learner.tables.table.Table", wraps=Table) as built:
        replace(context, tables=tables).table(file)
    split, _ = built.call_args.args
    return sorted(split.rows.numbers[split.test])


def predicted(file="site.csv", *options):
    result = command("predict", "run", file, "--held-out", "-o", "out.csv", *options)
    assert result.exit_code == 0, result.output
    return pd.read_csv("out.csv", dtype={"id": str}), result.stderr


def test_a_site_gets_its_held_out_rows_with_their_predictions_and_scores(rows, model):
    numbers = held_out_by_learner("site.csv", "run/state", pools_below=11)
    expected = rows.iloc[np.array(numbers) - 2]
    assert 20 < len(expected) < 60
    written, said = predicted()
    assert (list(written), "differs" in said) == (["row", "id", "outcome", "prediction"], False)
    assert (list(written.row), list(written.id)) == (numbers, list(expected.id))
    np.testing.assert_allclose(written.prediction, model(expected), rtol=1e-5)

    scores = json.loads(command("evaluate", "run", "site.csv", "--held-out", "--json").stdout)
    assert scores["metrics"]["rmse"] == pytest.approx(np.sqrt(np.mean((model(expected) - 90) ** 2)), rel=1e-5)


def test_rows_are_found_in_the_original_of_a_copy_and_after_more_were_added(rows, model):
    rows.drop(columns="id").to_csv("copy.csv", index=False)
    expected = list(rows.id.iloc[np.array(held_out_by_learner("copy.csv", "elsewhere")) - 2])
    written, said = predicted("site.csv", "--state-dir", "elsewhere")
    assert (list(written.id), "differs" in said) == (expected, False)

    pd.concat([rows.assign(weight=71, id="new"), rows, rows.assign(id="later")]).to_csv("site.csv", index=False)
    written, said = predicted("site.csv", "--state-dir", "elsewhere")
    assert list(written.id) == expected
    assert f"differs from the table of the training, and has {len(expected)} of {len(expected)} held-out rows" in said


def test_a_local_run_tells_the_files_of_its_sites_apart_although_their_rows_are_equal(rows, model, monkeypatch):
    rows.assign(id="x" + rows.id)[::-1].to_csv("other.csv", index=False)
    monkeypatch.setenv("XDG_STATE_HOME", str(Path("home").absolute()))
    prepare_folder(Path("run/row-hashes"), None)
    hashed = HashedTables(read_key())
    files = ("site.csv", "other.csv")
    numbers = {file: held_out_by_learner(file, f"run/learners/{file}", hashed=hashed) for file in files}
    assert {file: list(predicted(file)[0].row) for file in files} == numbers


def test_another_table_and_a_missing_or_damaged_record_are_refused(rows, model):
    def error():
        result = command("predict", "run", "site.csv", "--held-out")
        assert (result.exit_code, result.stdout) == (1, "")
        return result.stderr

    assert "there is no record of held-out rows" in error()
    held_out_by_learner("site.csv", "run/state")
    rows.assign(weight=71).to_csv("site.csv", index=False)
    assert "site.csv is not the table of the training, because it has 0 of" in error()
    for content in (b"", b"\x93NUMPY"):
        next(Path("run/state").glob("held-out*")).write_bytes(content)
        assert "the record of the held-out rows cannot be read" in error()
