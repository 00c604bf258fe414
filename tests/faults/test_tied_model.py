"""Kills of the controller change neither a large model with tied and frozen tensors, nor its stated checksums."""

import asyncio
import hashlib
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import numpy as np
import pytest
from safetensors.numpy import load

from metisfl_controller.state.store import Store
from tests.faults.federation import UID
from tests.faults.run import played
from tests.faults.scenario import Fault, Kind, Moment, Scenario
from tests.faults.tied_model import BASE, EMBEDDING, SIZE, hashing_late

ROUNDS = 6
MOMENTS = (Moment.ASKED, Moment.DOWNLOADING, Moment.TRAINED, Moment.UPLOADING, Moment.ACCEPTED, Moment.WRITTEN)
SPEC = {
    "learnerGroups": [{"name": "site", "replicas": 2}],
    "aggregation": {"rule": "FedAvg"},
    "transport": {"codec": "Float32"},
    "termination": {"maxRounds": ROUNDS},
    "controller": {"keepVersions": ROUNDS + 1},
}


def kills(seed: int) -> tuple[Fault, ...]:
    """Return a kill while version 1 lacks its checksums, one during a commit, and two where the seed chooses."""
    random = Random(seed)
    later = [Moment.WRITTEN, *random.choices(MOMENTS, k=2)]
    random.shuffle(later)
    return tuple(
        Fault(Kind.KILL_CONTROLLER, moment, version, learner=random.randrange(2), share=random.random(), long=False)
        for version, moment in enumerate([Moment.ASKED, *later], start=2)
    )


async def checksums_of(scenario: Scenario, folder: Path, frozen: dict[str, np.ndarray]) -> list[tuple[str, str]]:
    """Run a federation, check all of its versions, and return the SHA-256 of their stored and published files."""
    await asyncio.to_thread(folder.mkdir)
    async with played(scenario, folder) as record:
        assert len(record.deaths) == len(scenario.faults)
    with closing(Store(record.state, UID, "name")) as store:
        store.snapshot()
        versions = store.history.stored()
        assert [version.version for version in versions] == list(range(ROUNDS + 1))
        for version in versions:
            with store.published(version) as file:
                content = file.read()
            trained = EMBEDDING + 2 * version.version
            np.testing.assert_equal(load(content), {"embedding": trained, "head": trained, **frozen})
            assert version.published.sha256 == hashlib.sha256(content).hexdigest()
            assert version.sha256 == hashlib.sha256(store.path(version).read_bytes()).hexdigest()
    assert record.shown == {version.version: version.published.sha256 for version in versions}
    return [(version.sha256, version.published.sha256) for version in versions]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 4))])
async def test_kills_change_neither_the_versions_nor_their_checksums(seed: int, tmp_path: Path) -> None:
    frozen = {} if seed % 2 else {"base": BASE}
    undisturbed = Scenario(
        seed=seed,
        protocol="Synchronous",
        spec=SPEC,
        learners=2,
        size=SIZE,
        tls=False,
        entrypoint="tests.faults.tied_model:TiedLearner",
        parameters=(("base", "frozen" if frozen else "none"),),
    )
    killed = replace(undisturbed, faults=kills(seed), controller=hashing_late)
    expected = await checksums_of(undisturbed, tmp_path / "undisturbed", frozen)
    assert await checksums_of(killed, tmp_path / "killed", frozen) == expected
