"""A task of the operator that must not end fails the probes when it does."""

import asyncio
from unittest import mock

import kopf
import pytest

from metisfl_operator.api_server.kube import KubeClient, KubeError
from metisfl_operator.main import leader
from metisfl_operator.runtime import Runtime
from metisfl_operator.settings import Settings


@pytest.mark.parametrize(("name", "part"), [("election", "leadership"), ("resync", "resync")])
async def test_the_probe_fails_when_a_task_has_ended(name, part, monkeypatch, caplog):
    monkeypatch.setattr(KubeClient, "connect", lambda: KubeClient(mock.Mock(**{"request.side_effect": OSError})))
    runtime = Runtime.create(Settings("controller", "learner", lease=("lab", "metisfl")))
    monkeypatch.setattr(getattr(runtime, part), "run", mock.AsyncMock(side_effect=RuntimeError("a fault")))
    runtime.start()
    assert leader(memo=kopf.Memo(runtime=runtime)) is False
    await asyncio.wait([task for task in asyncio.all_tasks() if task.get_name() == name])
    with pytest.raises(kopf.PermanentError, match=f"have ended: {name}$"):
        leader(memo=kopf.Memo(runtime=runtime))
    await runtime.stop()
    assert "a fault" in caplog.text


def test_an_error_of_the_operating_system_is_one_that_the_election_survives():
    client = KubeClient(mock.Mock(**{"request.side_effect": OSError("the token cannot be read")}))
    with pytest.raises(KubeError, match="the token cannot be read"):
        client.get("Lease", "lab", "metisfl")
