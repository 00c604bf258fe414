"""A run that starts from an earlier model, with another date in `table.time` or another rule for copies."""

import asyncio

import pandas as pd
import pytest

from metisfl.api import FederationDocument, FederationState
from tests.integration.tables.monthly_site import Site
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn


async def forecast(folder, date, **spec):
    return await train(folder, {"time": {"column": "day", "heldOutFrom": date}}, **spec)


async def train(folder, split, **spec):
    """Train on two years of days, and return the status. Without further fields, save the model."""
    (folder / "0").mkdir(parents=True)
    days = pd.DataFrame({"day": pd.date_range("2020-01-01", periods=730), "x": range(730), "y": range(730)})
    days.to_csv(folder / "rows.csv", index=False)
    columns = [{"name": "day", "type": "Date"}, {"name": "x"}, {"name": "y"}]
    table = {"columns": columns, "target": "y", **split}
    groups = [{"name": "site", "replicas": 1, "parameters": {"data": str(folder / "rows.csv")}}]
    async with controller(folder, federation(1, 1, learnerGroups=groups, table=table, **spec)) as addresses:
        await asyncio.gather(learn(addresses["grpc"], 0, Site, folder), return_exceptions=True)
        if not spec:
            (folder / "model.safetensors").write_bytes((await get(addresses, "/v1/models/latest")).content)
        return FederationDocument.model_validate_json((await get(addresses, "/v1/federation")).content)


@pytest.mark.parametrize(
    ("date", "accept", "stops"),
    [("2021-06-01", None, True), ("2021-06-01", ["DateMovedBack"], False), ("2021-09-01", None, False)],
)
async def test_the_date_cannot_move_back_into_the_training_of_the_initial_model(tmp_path, date, accept, stops):
    await forecast(tmp_path / "first", "2021-09-01")
    initial = {"from": "File", "file": str(tmp_path / "first/model.safetensors")}
    status = await forecast(tmp_path / "second", date, initialModel=initial, accept=accept)
    assert status.state is (FederationState.FAILED if stops else FederationState.COMPLETE)
    assert ("DateMovedBack: the initial model was trained on rows before 2021-09-01" in status.message) is stops
    assert status.fault == ("DateMovedBack" if stops else None)


async def test_the_rule_for_copies_must_be_that_of_the_initial_model(tmp_path):
    await train(tmp_path / "first", {"copiesTogether": True})
    initial = {"from": "File", "file": str(tmp_path / "first/model.safetensors")}
    status = await train(tmp_path / "second", {}, initialModel=initial)
    assert status.fault == "HeldOutExamplesTrained"
    assert "the initial model was trained with table.copiesTogether" in status.message
