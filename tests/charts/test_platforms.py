"""The health check for Argo CD, run by the version of Lua that Argo CD implements."""

from pathlib import Path

import pytest
import yaml
from lupa.lua51 import LuaRuntime

from metisfl_operator.reconcile.reasons import Reason

ARGO = Path(__file__).resolve().parents[2] / "examples/platforms/argocd-cm.yaml"


def health(generation, **fields):
    (script,) = yaml.safe_load(ARGO.read_text())["data"].values()
    lua = LuaRuntime()
    lua.globals().obj = lua.table_from({"metadata": {"generation": generation}, **fields}, recursive=True)
    return dict(lua.execute(script))


@pytest.mark.parametrize(
    ("progressing", "reason", "expected"),
    [
        ("True", "Training", "Progressing"),
        ("False", Reason.QUEUED, "Progressing"),
        ("False", Reason.COMPLETED, "Healthy"),
        ("False", Reason.SUSPENDED, "Suspended"),
        ("False", Reason.FAILED, "Degraded"),
        ("False", Reason.IMAGE_PULL_FAILED, "Degraded"),
        ("False", Reason.OUT_OF_MEMORY, "Degraded"),
    ],
)
def test_argo_shows_the_cause_until_the_spec_is_edited(progressing, reason, expected):
    condition = {"type": "Progressing", "status": progressing, "reason": str(reason), "message": "why"}
    status = {"conditions": [condition | {"observedGeneration": 1}]}
    assert health(1, status=status) == {"status": expected, "message": f"{reason}: why"}
    assert health(2, status=status) == health(1)
    assert health(1)["status"] == "Progressing"


@pytest.mark.parametrize(
    ("reason", "expected"), [(Reason.OUT_OF_MEMORY, "Degraded"), (Reason.SITES_AWAY, "Progressing")]
)
def test_argo_shows_a_learners_pod_that_breaks_during_the_training(reason, expected):
    common = {"message": "why", "observedGeneration": 1}
    conditions = [
        {"type": "LearnersReady", "status": "False", "reason": str(reason), **common},
        {"type": "Progressing", "status": "True", "reason": "Training", **common},
    ]
    assert health(1, status={"conditions": conditions}) == {"status": expected, "message": f"{reason}: why"}
