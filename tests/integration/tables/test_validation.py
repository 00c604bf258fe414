"""Evaluators alone evaluate a given model: the real controller and real sessions, in this process."""

import asyncio
import json

import numpy as np
import pandas as pd
import pytest
from safetensors.numpy import save_file

from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.exits import FatalError
from tests.support.clinical import concordant_and_comparable
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.waiting import HANG_SECONDS

COLUMNS = [{"name": "age"}, {"name": "dose"}, {"name": "days"}, {"name": "died"}]
TABLE = {"columns": COLUMNS, "target": "days", "event": "died"}
NUMBERS = {"age": {"offset": 50, "scale": 10, "fill": 50}, "dose": {"offset": 2, "scale": 4, "fill": 3}}
WEIGHTS = np.array([1.0, -0.5])


def patients(site):
    random = np.random.default_rng(site)
    age, dose = random.normal(60 + 10 * site, 8, 120).round(), random.integers(9, size=120).astype(float)
    dose[:7] = np.nan
    days, died = random.exponential(900 * np.exp((50 - age) / 10)).round(), random.integers(2, size=120).astype(float)
    died[-3:] = np.nan
    return pd.DataFrame({"age": age, "dose": dose, "days": days, "died": died})


def risks(rows):
    return np.c_[(rows.age - 50) / 10, (rows.dose.fillna(3) - 2) / 4].astype(np.float32) @ WEIGHTS


class Hospital(NumpyLearner):
    def __init__(self, context):
        table = context.table(patients(int(context.parameters["site"])), held_out=1)
        options = {"pooled_metrics": ["c_index"], "predict": lambda weights, x: x @ weights["w"]}
        super().__init__(context, {"w": np.zeros(2)}, table.train, table.test, **options)

    def gradient(self, weights, x, y):
        raise AssertionError("nobody trains")

    def measure(self, weights, x, y):
        return {"risk": (x @ weights["w"]).mean()}


def study(folder, *, prepared=True, table=TABLE):
    metadata = {"metisfl.preparation": json.dumps({"table": TABLE, "numbers": NUMBERS})} if prepared else None
    save_file({"w": WEIGHTS}, folder / "model.safetensors", metadata)
    groups = [
        {"name": "a", "role": "Evaluator", "parameters": {"site": "0"}},
        {"name": "b", "role": "Evaluator", "parameters": {"site": "1"}, "external": True, "maxLearners": 1},
    ]
    given = {"from": "File", "file": str(folder / "model.safetensors")}
    return federation(0, 5, learnerGroups=groups, initialModel=given, table=table)


async def document_of(addresses, until=lambda _: True):
    async with plain_client(trust_env=False) as client, asyncio.timeout(HANG_SECONDS):
        while not until(document := (await client.get(f"http://{addresses['http']}/v1/federation")).json()):  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    return document


async def test_the_model_is_evaluated_with_its_own_scaling_also_after_a_restart(tmp_path):
    document = study(tmp_path)
    async with controller(tmp_path, document) as addresses:
        early = asyncio.create_task(learn(addresses["grpc"], 0, Hospital, tmp_path / "a", group="a"))
        waiting = await document_of(addresses, lambda found: found["evaluatorMetrics"])
        assert (waiting["state"], waiting["message"]) == ("WaitingForLearners", "waiting for the evaluators of b")
        early.cancel()
        await asyncio.wait({early})
    (tmp_path / "model.safetensors").unlink()
    async with controller(tmp_path, document) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], 0, Hospital, tmp_path / name, group=name) for name in "ab"))
        ended = await document_of(addresses)
    assert (ended["state"], ended["reason"], ended["maxRounds"]) == ("Complete", "ModelEvaluated", 0)
    assert ended["warnings"] == []
    sites = [patients(site).dropna(subset="died") for site in (0, 1)]
    pairs = np.sum([concordant_and_comparable(each[["days", "died"]].to_numpy(), risks(each)) for each in sites], 0)
    expected = {"c_index": pairs[0] / pairs[1], "risk": risks(pd.concat(sites)).mean()}
    assert {metric["name"]: metric["value"] for metric in ended["evaluatorMetrics"]} == pytest.approx(expected)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"prepared": False}, "does not say how its inputs were scaled"),
        ({"table": TABLE | {"columns": [COLUMNS[1], COLUMNS[0], *COLUMNS[2:]]}}, "another order, with 'dose'"),
    ],
)
async def test_a_model_whose_inputs_cannot_be_prepared_is_not_evaluated(tmp_path, changes, message):
    async with controller(tmp_path, study(tmp_path, **changes)) as addresses:
        with pytest.raises(FatalError, match="initialModel cannot be used"):
            await learn(addresses["grpc"], 0, Hospital, tmp_path, group="a")
        ended = await document_of(addresses, lambda found: found["state"] == "Failed")
    assert ended["reason"] == "InitialModelFailed"
    assert message in ended["message"]
