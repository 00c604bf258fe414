"""Federations on a growing table, each of which starts from the one before."""

import asyncio

import numpy as np
import pandas as pd
import pytest

from metisfl import read_model
from metisfl.api import FederationDocument
from metisfl.display.rows import rows_facts, rows_status
from metisfl.wire.model_files import read_preparation
from tests.integration.tables.monthly_site import Site
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn

TABLE = {"columns": [{"name": "x"}, {"name": "snow"}, {"name": "y"}], "target": "y"}
BEST = {"best": {"metric": "loss", "goal": "Minimise"}}


async def month(folder, rows, unit=1, **spec):
    """Train on a table in which every tenth row has no target, and few have snow. Returns the spec and the status."""
    folder.mkdir()
    x = np.arange(rows)
    table = pd.DataFrame(
        {"x": x * unit, "snow": (x == 7) + 500.0 * (x % 20 == 1) * (x > 300), "y": np.where(x % 10, x, np.nan)}
    )
    table.to_csv(folder / "rows.csv", index=False)
    groups = [{"name": "site", "replicas": 2, "parameters": {"data": str(folder / "rows.csv")}}]
    made = federation(2, 2, learnerGroups=groups, table=TABLE, evaluation=BEST, **spec)
    async with controller(folder, made) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], site, Site, folder) for site in range(2)))
        for name, version in (("best", "result"), ("model", "latest")):
            (folder / f"{name}.safetensors").write_bytes((await get(addresses, f"/v1/models/{version}")).content)
        return made, FederationDocument.model_validate_json((await get(addresses, "/v1/federation")).content)


def reasons(status):
    return {warning.reason for warning in status.warnings}


async def test_a_result_is_passed_on_with_its_scaling_unless_the_final_version_is_asked_for(tmp_path, monkeypatch):
    made, first = await month(tmp_path / "0", 300)
    assert (first.result.version, reasons(first)) == (1, set())
    ((_, rows),) = rows_facts(rows_status(first))
    assert "270 of 300 used" in rows
    assert "30 without a target" in rows

    for number, version in enumerate([None, "Result", "Final"], 1):
        folder = tmp_path / str(number)
        async with controller(tmp_path / str(number - 1), made) as addresses:
            monkeypatch.setenv("METISFL_EARLIER_CONTROLLER", f"http://{addresses['http']}")
            initial = {"from": "Federation", "federation": "earlier", "version": version}
            made, status = await month(folder, 300 + 100 * number, initialModel=initial)
        assert (status.result.version, status.result.untrained) == (0, False)
        assert read_model(folder / "best.safetensors")["w"] == (3 if version == "Final" else 1)
        assert reasons(status) == set()
        assert read_preparation(folder / "model.safetensors") == read_preparation(tmp_path / "0/best.safetensors")
        assert status.result.metrics[1].value == pytest.approx(first.result.metrics[1].value)

    # As in a folder of release 0.10.0, this file has the final version.
    final_file = {"from": "File", "file": str(tmp_path / "0/model.safetensors")}
    _, status = await month(tmp_path / "grams", 300, unit=1000, initialModel=final_file)
    assert reasons(status) == {"InitialModelNotResult", "ScalingChanged"}
