"""A controller says so if it cannot know what the learners' rows have already cost."""

import json
import sqlite3
from contextlib import closing

import numpy as np
import pytest
import safetensors.numpy

from metisfl.api import PrivacyDocument
from metisfl.spec import parse_federation
from metisfl_driver.local.folder.partitions import StoredPartitions
from metisfl_learner import TrainingResult
from tests.support.in_process import federation
from tests.support.noisy_learners import SIZE, Noisy, private, run

PRIVATE = private(noiseMultiplier="4")


class Plain(Noisy):
    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, 40)


def reopen(folder, uid=None):
    """`uid`: of an earlier federation that had this state."""
    with closing(sqlite3.connect(folder / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")
        if uid:
            history.execute("INSERT INTO earlier_uids (uid) VALUES (?)", (uid,))
            history.execute("DELETE FROM fixed_fields")


def reasons(status):
    return [warning["reason"] for warning in status["warnings"]]


@pytest.mark.parametrize(
    ("before", "kind", "why"), [(PRIVATE, Noisy, "archive or claim"), ({}, Plain, "without differential privacy")]
)
async def test_after_an_archive_or_a_claim(tmp_path, before, kind, why):
    await run(tmp_path, federation(1, 1, **before), [kind])
    reopen(tmp_path, "earlier")
    status, _, _ = await run(tmp_path, federation(1, 2, **PRIVATE, output={"url": f"file://{tmp_path}/models"}))
    assert reasons(status) == ["EarlierPrivacyUnknown"]
    assert why in status["privacy"]["unknown"]
    assert str(PrivacyDocument.model_validate(status["privacy"])).startswith("ε at least")
    (lineage,) = (json.loads(file.read_text()) for file in (tmp_path / "models").glob("*/lineage.json"))
    assert why in lineage["epsilonUnknown"]


@pytest.mark.parametrize(("learners", "expected"), [(1, []), (2, ["PartitionsChanged", "EarlierPrivacyUnknown"])])
async def test_after_the_data_was_divided_anew(tmp_path, learners, expected):
    await run(tmp_path, federation(1, 1, **PRIVATE))
    reopen(tmp_path)
    status, _, metrics = await run(tmp_path, federation(learners, 2, **PRIVATE), [Noisy] * learners)
    assert (reasons(status), bool(status["privacy"]["unknown"])) == (expected, bool(expected))
    assert f'metisfl_privacy_incomplete{{federation="test"}} {float(bool(expected))}' in metrics


async def test_after_a_run_of_a_release_that_recorded_no_partitions(tmp_path):
    before, after, state = federation(1, 1), federation(2, 2), tmp_path / "state"
    await run(tmp_path, before, [Plain])
    reopen(tmp_path)
    with closing(sqlite3.connect(state / "history.sqlite")) as history:
        history.execute("DROP TABLE partition_plan")
    (tmp_path / "before.json").write_text(json.dumps(before))
    StoredPartitions(state).resumed(parse_federation(after).spec, [tmp_path / "before.json"])
    status, _, _ = await run(tmp_path, after, [Plain] * 2)
    assert reasons(status) == ["PartitionsChanged"]


@pytest.mark.parametrize(("metadata", "unknown"), [({"format": "pt"}, False), ({"metisfl.version": "3"}, True)])
async def test_after_an_initial_model_that_a_federation_has_trained(tmp_path, metadata, unknown):
    file = tmp_path / "given.safetensors"
    safetensors.numpy.save_file({"w": np.ones(SIZE, np.float32)}, file, metadata)
    status, _, _ = await run(tmp_path, federation(1, 1, **PRIVATE, initialModel={"from": "File", "file": str(file)}))
    assert (status["committedRounds"], "initialModel" in status["privacy"]["unknown"]) == (1, unknown)
