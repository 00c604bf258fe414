"""The best version stays when later ones are deleted."""

from __future__ import annotations

import asyncio
import io
import json
import sqlite3
from contextlib import closing

import pytest
import safetensors.numpy

from metisfl.archive import unpack
from metisfl_learner import Evaluation
from tests.support.controller_rest import get
from tests.support.in_process import SECONDS, controller, federation, learn
from tests.support.steppers import stepper

# The model's values are the number of its version.
OVERFITS = stepper(evaluate=lambda _, weights: Evaluation(10, {"loss": abs(float(weights["w"][0]) - 2)}))
LOSS = {"metric": "loss", "goal": "Minimise"}


def document(rounds=6, termination=(), **spec):
    made = federation(1, rounds, controller={"keepVersions": 1}, **spec)
    made["spec"]["termination"].update(termination)
    return made


async def run(folder, made):
    async with controller(folder, made) as addresses:
        await learn(addresses["grpc"], 0, OVERFITS, folder)
        return (await get(addresses, "/v1/federation")).json()


@pytest.mark.parametrize(
    "made",
    [
        document(evaluation={"best": LOSS}),
        document(evaluation={"best": LOSS, "everyRounds": 2}),
        document(evaluation={"best": LOSS}, protocol={"type": "Asynchronous", "asynchronous": {"mixing": "1"}}),
        document(50, {"plateau": {**LOSS, "rounds": 4}}),
        document(6, {"targetMetric": {"name": "loss", "atMost": "-1"}}),
    ],
    ids=["given", "every second", "asynchronous", "plateau", "target"],
)
async def test_it_is_kept_through_a_restart_and_in_archives(tmp_path, made):
    found = await run(tmp_path, made)
    assert found["best"] == {"version": 2, "metric": "loss", "source": "Learners", "value": 0}
    assert found["globalModel"]["version"] == 6
    # The loss ends at twice its first value, which is within the wider limit for asynchronous runs.
    is_asynchronous = "asynchronous" in made["spec"].get("protocol", {})
    assert [each["reason"] for each in found["warnings"]] == ([] if is_asynchronous else ["ModelDiverged"])
    async with controller(tmp_path, made) as addresses:
        assert (await get(addresses, "/v1/federation")).json()["best"] == found["best"]
        best, archive = await asyncio.gather(get(addresses, "/v1/models/best"), get(addresses, "/v1/archive"))
    assert safetensors.numpy.load(best.content)["w"].tolist() == [2] * 4
    unpack(io.BytesIO(archive.content), tmp_path / "restored")
    kept = {file.name for file in (tmp_path / "restored" / "models").iterdir()}
    assert {"v000002.safetensors", "v000006.safetensors"} <= kept
    assert not {"v000001.safetensors", "v000003.safetensors"} & kept


async def test_it_is_delivered_with_the_published_version(tmp_path):
    await run(
        tmp_path, document(evaluation={"best": LOSS}, output={"url": f"file://{tmp_path}/out", "versions": "Best"})
    )
    (folder,) = (tmp_path / "out").iterdir()
    assert {file.name for file in folder.iterdir()} == {"lineage.json", "v000002.safetensors", "v000006.safetensors"}
    lineage = json.loads((folder / "lineage.json").read_text())
    assert (lineage["best"]["version"], lineage["published"]) == (2, 6)


async def test_a_metric_that_nobody_reports_gives_a_warning(tmp_path):
    found = await run(tmp_path, document(1, evaluation={"best": {**LOSS, "metric": "los"}}))
    assert found["best"] is None
    assert [each["message"] for each in found["warnings"]] == [
        "there is no best version: learners have not reported los; reported metrics: loss"
    ]


async def test_a_best_version_that_was_deleted_before_it_was_asked_for_gives_a_warning(tmp_path):
    await run(tmp_path, document(5))
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")  # as if it was interrupted
    found = await run(tmp_path, document(6, evaluation={"best": LOSS}))
    assert found["best"]["version"] == 4
    assert "version 2 had the best loss, 0, but is no longer stored" in found["warnings"][0]["message"]


async def test_a_metric_that_nobody_reports_is_named_while_the_run_goes_on(tmp_path):
    async with controller(tmp_path, document(100_000, evaluation={"best": {**LOSS, "metric": "los"}})) as addresses:
        learner = asyncio.create_task(learn(addresses["grpc"], 0, OVERFITS, tmp_path))
        async with asyncio.timeout(SECONDS):
            while not (warnings := (await get(addresses, "/v1/federation")).json()["warnings"]):
                assert not learner.done()
    learner.cancel()
    await asyncio.wait([learner])
    assert [each["reason"] for each in warnings] == ["BestVersionMissing"]
