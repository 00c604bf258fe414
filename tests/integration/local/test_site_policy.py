"""`metisfl join --policy` ends with status 8 and tells the federation why, with and without an aggregator."""

import asyncio
import json

import pytest

from metisfl.federation import inheritance
from metisfl.sites.ledger import read_ledger
from metisfl_driver.bundle import BundleSpec, make_bundle, write_bundle
from tests.support import commands
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation

LEARNER = """
import numpy as np
from metisfl_learner import Learner, TrainingResult

class Mine(Learner):
    train_examples, test_examples = 100, 0

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        list(task.batches(int(self.context.parameters.get("rows", 100))))
        return TrainingResult({"w": weights["w"] + 1}, 100)

    def evaluate(self, weights):
        raise NotImplementedError
"""


async def join(folder, policy, options, **spec):
    """The site's exit status and output, and the federation's status afterwards."""
    consent = {"plainUpdates": True, "parameters": {"data": ["/other"]}}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": consent | policy}
    (folder / "site.yaml").write_text(json.dumps(document))
    spec |= {
        "learner": {"entrypoint": "mine:Mine", "parameters": {"data": "/other"}},
        "learnerGroups": [{"name": "site", "external": True, "maxLearners": 1}],
    }
    async with controller(folder, federation(1, 1, **spec)) as addresses, plain_client(trust_env=False) as http:
        bundle = BundleSpec(
            federation="test", group="site", max_learners=1, endpoint=addresses["grpc"], entrypoint="mine:Mine"
        )
        write_bundle(folder / "bundle.yaml", make_bundle(bundle))
        site = await asyncio.to_thread(commands.run, ("join", "bundle.yaml", "--policy", "site.yaml", *options), folder)
        status = (await http.get(f"http://{addresses['http']}/v1/federation")).text
    return site.returncode, site.stdout + site.stderr, status


@pytest.mark.parametrize(
    ("options", "field", "value"),
    [
        ((), "entrypoints", ["mine:Other"]),
        (("--aggregate", "2"), "entrypoints", ["mine:Other"]),
        (("--aggregate", "2"), "parameters", {}),
    ],
)
async def test_both_sides_learn_the_field_before_any_code_is_imported(tmp_path, options, field, value):
    (tmp_path / "mine.py").write_text("open('imported', 'w').close()")
    code, output, status = await join(tmp_path, {field: value}, options)
    assert code == 8, output
    assert f"policy, spec.{field}:" in output
    assert f"policy, spec.{field}:" in status
    assert not (tmp_path / "imported").exists()


async def test_the_columns_of_a_group_are_checked_in_its_own_settings(tmp_path, monkeypatch):
    other = {"table": {"columns": [{"name": "income"}]}}
    monkeypatch.setattr(inheritance, "_value_at", lambda _, path: other.get(path))
    table = {"columns": [{"name": "age"}], "statistics": "Only"}
    code, output, status = await join(tmp_path, {"table": {"columns": ["age"]}}, ("--aggregate", "1"), table=table)
    assert code == 8, output
    assert "may not read the column 'income'" in status


@pytest.mark.parametrize(
    ("policy", "options", "refused"),
    [
        ({"minExamples": 16, "minBatchSize": 8}, (), False),
        pytest.param({"minExamples": 17}, (), True, marks=pytest.mark.slow),  # by the aggregator
        pytest.param({"minBatchSize": 8}, ("-p", "rows=7"), True, marks=pytest.mark.slow),  # by its learners
    ],
)
async def test_behind_an_aggregator_the_rows_of_the_steps_count(tmp_path, policy, options, refused):
    (tmp_path / "mine.py").write_text(LEARNER)
    training = {"steps": 1, "batchSize": 8}
    code, output, status = await join(tmp_path, policy, ("--aggregate", "2", *options), training=training)
    assert code == (8 if refused else 0), output
    assert [f"policy, spec.{next(iter(policy))}:" in text for text in (output, status)] == [refused, refused]
    assert "StepsNotObserved" not in status
    (ledger,) = tmp_path.glob("metisfl-sites/*/ledger.jsonl")
    updates = [entry for entry in read_ledger(ledger) if entry["kind"] == "model" and not entry["initial"]]
    assert len(updates) == (0 if refused else 1)
    assert all("usedExamples" not in entry for entry in updates)
