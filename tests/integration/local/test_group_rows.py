"""No row of a table is counted or trained on twice behind a site's aggregator."""

import asyncio
import json

import pytest

from metisfl_driver.bundle import BundleSpec, make_bundle, write_bundle
from tests.support import commands
from tests.support.in_process import controller, federation

ROWS = 40
LEARNER = """
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

class Mine(Learner):
    def __init__(self, context):
        super().__init__(context)
        rows = context.table("own.csv", held_out=0).train.y
        if "divides" in context.parameters:
            rows = rows[context.partition.index :: context.partition.count]
        np.savetxt(f"{context.learner_id}.rows", rows, "%d")
        self.train_examples, self.test_examples = len(rows), 0

    def initial_weights(self):
        return {"w": np.zeros(1)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, self.train_examples)

    def evaluate(self, weights):
        return Evaluation(1, {})
"""


async def join(folder, statistics, *options):
    """The exit status, the output and the ledger of a site with two learners that read the same file."""
    (folder / "mine.py").write_text(LEARNER)
    (folder / "own.csv").write_text("age,row\n" + "".join(f"{20 + row},{row}\n" for row in range(ROWS)))
    limits = {"minExamples": ROWS, "plainUpdates": True, "table": {"minCount": 1}}
    policy = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": limits}
    (folder / "site.yaml").write_text(json.dumps(policy))
    table = {"columns": [{"name": "age"}, {"name": "row"}], "target": "row", "scaling": "None", "minCount": 1}
    spec = {
        "learner": {"entrypoint": "mine:Mine"},
        "learnerGroups": [{"name": "site", "external": True, "maxLearners": 1}],
        "table": table | {"statistics": statistics},
    }
    async with controller(folder, federation(1, 1, **spec)) as addresses:
        bundle = BundleSpec(
            federation="test", group="site", max_learners=1, endpoint=addresses["grpc"], entrypoint="mine:Mine"
        )
        write_bundle(folder / "bundle.yaml", make_bundle(bundle))
        options = ("--policy", "site.yaml", "--aggregate", "2", "--state-dir", "site", *options)
        site = await asyncio.to_thread(commands.run, ("join", "bundle.yaml", *options), folder)
    entries = [json.loads(line) for line in (folder / "site" / "ledger.jsonl").read_text().splitlines()]
    return site.returncode, site.stdout + site.stderr, entries


@pytest.mark.parametrize(
    ("statistics", "options"),
    [("Disabled", ()), ("BeforeTraining", ("-p", "divides=yes"))],
)
async def test_learners_with_the_same_rows_are_refused_before_anything_is_sent(tmp_path, statistics, options):
    status, output, entries = await join(tmp_path, statistics, *options)
    assert (status, "--divide-rows" in output) == (8, True), output
    assert not {"ready", "statistics", "model"} & {entry["kind"] for entry in entries}


@pytest.mark.parametrize(
    ("statistics", "options"),
    [("BeforeTraining", ("--divide-rows",)), ("Disabled", ("-p", "divides=yes"))],
)
async def test_each_row_is_at_one_learner(tmp_path, statistics, options):
    status, output, entries = await join(tmp_path, statistics, *options)
    assert status == 0, output
    parts = [file.read_text().split() for file in tmp_path.glob("*.rows")]
    assert (len(parts), sorted(int(row) for part in parts for row in part)) == (2, list(range(ROWS)))
    assert {int(entry["trainExamples"]) for entry in entries if entry["kind"] == "ready"} == {ROWS}
