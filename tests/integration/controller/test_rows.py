"""The rows that learners hold and use, from their files to the status. The expected counts come from pandas."""

import asyncio
import json
import sqlite3
from contextlib import closing

import numpy as np
import pandas as pd

from metisfl.api import FederationDocument
from metisfl.display.rows import rows_status
from metisfl.sites.ledger import read_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn
from tests.support.row_learners import TABLE, TableLearner

COUNTS = ("usableRows", "trainExamples", "testExamples", "partitions")


def write_table(file, rows):
    """Write a table in which some rows are excluded and some have no target. Return the number of the others."""
    x = np.arange(rows)
    frame = pd.DataFrame({"x": x, "y": np.where(x % 17 == 0, np.nan, x % 5)})
    frame.to_csv(file, index=False)
    return len(frame.query("x >= 30").dropna())


def counts(status):
    learners = (*status["learners"], *status["evaluators"])
    return {learner["id"]: {name: learner.get(name) for name in COUNTS} for learner in learners}


def used(learner):
    return learner["trainExamples"] + learner["testExamples"]


async def test_the_status_has_the_usable_rows_of_each_learner_also_after_a_restart(tmp_path):
    sizes = {"shared": 300, "own": 200, "strict": 150, "judge": 120}
    usable = {name: write_table(tmp_path / f"{name}.csv", rows) for name, rows in sizes.items()}
    groups = {name: {"name": name, "parameters": {"data": str(tmp_path / f"{name}.csv")}} for name in sizes}
    groups["shared"]["replicas"] = 2
    groups["judge"]["role"] = "Evaluator"
    groups["judge"]["parameters"]["table.evaluateOn"] = "heldOut"
    document = federation(4, 1, learnerGroups=list(groups.values()), table=TABLE, where="x >= 30")

    policy = PolicySpec.model_validate({"expressions": True})
    (tmp_path / "ledger").mkdir()
    gates = {"own": Gate(ledger=Ledger(tmp_path / "ledger")), "strict": Gate(SiteSettings(policy, {"data": ""}))}
    members = [("shared", 0), ("shared", 1), ("own", 0), ("strict", 0), ("judge", 0)]
    async with controller(tmp_path, document) as addresses:
        await asyncio.gather(
            *(
                learn(addresses["grpc"], ordinal, TableLearner, tmp_path / group, group=group, gate=gates.get(group))
                for group, ordinal in members
            )
        )
        status = (await get(addresses, "/v1/federation")).json()

    assert status["state"] == "Complete"
    found = counts(status)
    assert {name: (each["usableRows"], each["partitions"]) for name, each in found.items()} == {
        "shared-0": (usable["shared"], 2),
        "shared-1": (usable["shared"], 2),
        "own-0": (usable["own"], None),
        "strict-0": (None, None),
        "judge-0": (usable["judge"], None),
    }
    # No subtraction reveals how many rows were excluded.
    assert used(found["shared-0"]) + used(found["shared-1"]) == usable["shared"]
    assert used(found["own-0"]) == usable["own"]
    sources = rows_status(FederationDocument.model_validate_json(json.dumps(status))).sources
    assert [source.learners for source in sources] == ["judge-0", "own-0", "shared-0, shared-1"]

    (ledger_file,) = (tmp_path / "ledger").glob("*.jsonl")
    (ready,) = [entry for entry in read_ledger(ledger_file) if entry["kind"] == "ready"]
    assert int(ready["usableRows"]) == usable["own"]

    async with controller(tmp_path, document) as addresses:
        restarted = counts((await get(addresses, "/v1/federation")).json())
    assert restarted == found

    # Earlier releases have stored no sizes.
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as database:
        database.executescript("DROP TABLE data_sizes")
    async with controller(tmp_path, document) as addresses:
        earlier = counts((await get(addresses, "/v1/federation")).json())
    assert earlier["own-0"]["trainExamples"] == found["own-0"]["trainExamples"]
    assert all(each["usableRows"] is None for each in earlier.values())
