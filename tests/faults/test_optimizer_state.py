"""Learners that hold a large optimiser's state give the model of an undisturbed run with small checkpoints."""

import asyncio
from pathlib import Path
from random import Random

import pytest
from safetensors.numpy import load_file

from tests.faults.run import played
from tests.faults.scenario import Fault, Kind, Moment, Scenario
from tests.support.held_states import written_rounds

pytestmark = pytest.mark.usefixtures("preloaded_torch")

ROUNDS = 6
MOMENTS = (Moment.ASKED, Moment.DOWNLOADING, Moment.TRAINED, Moment.UPLOADING, Moment.ACCEPTED, Moment.WRITTEN)
SPEC = {
    "learnerGroups": [{"name": "site", "replicas": 2}],
    "training": {"steps": 2, "batchSize": 8, "learningRate": "0.001"},
    "aggregation": {"rule": "FedAvg"},
    "transport": {"codec": "Float32"},
    "termination": {"maxRounds": ROUNDS},
}


async def final_model(folder: Path, faults: tuple[Fault, ...] = (), **parameters: str) -> dict[str, bytes]:
    """Run a federation, and return the tensors of its last version."""
    scenario = Scenario(
        seed=0,
        protocol="Synchronous",
        spec=SPEC,
        learners=2,
        size=300_600,
        tls=False,
        faults=faults,
        entrypoint="tests.faults.adam_learner:AdamLearner",
        parameters=tuple(parameters.items()),
    )
    await asyncio.to_thread(folder.mkdir)
    async with played(scenario, folder) as record:
        model = load_file(record.state / "models" / f"v{ROUNDS:06}.safetensors")
    return {name: array.tobytes() for name, array in model.items()}


def kills(seed: int) -> tuple[Fault, ...]:
    """Return a kill of the controller during a commit, and three kills at moments that the seed chooses."""
    random = Random(seed)
    planned = [
        (Kind.KILL_CONTROLLER, Moment.WRITTEN),
        (Kind.KILL_CONTROLLER, random.choice(MOMENTS)),
        (Kind.KILL_LEARNER, random.choice(MOMENTS)),
        (Kind.KILL_LEARNER, random.choice(MOMENTS)),
    ]
    random.shuffle(planned)
    return tuple(
        Fault(kind, moment, version, learner=random.randrange(2), share=random.random(), long=False)
        for version, (kind, moment) in enumerate(planned, start=2)
    )


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 24))])
async def test_kills_change_nothing_if_the_state_is_written_in_every_round(seed: int, tmp_path: Path) -> None:
    undisturbed = await final_model(tmp_path / "undisturbed", large="no")
    assert await final_model(tmp_path / "killed", kills(seed), large="yes", saveOptimizer="always") == undisturbed
    assert written_rounds(tmp_path / "killed" / "site-0") == [ROUNDS - 1, ROUNDS]


async def test_a_state_that_was_never_written_is_written_at_the_end(tmp_path: Path) -> None:
    await final_model(tmp_path / "run", large="yes")
    assert written_rounds(tmp_path / "run" / "site-0") == [ROUNDS]
