"""Steps train the head of an encoder, and later rounds fine-tune it if all sites allow that."""

import asyncio
import threading
from contextlib import AsyncExitStack

import numpy as np
import pytest
import torch
from safetensors.numpy import load
from torch import nn

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner import TaskCancelled
from metisfl_learner.adapters.torch import PretrainedLearner, TorchLearner
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.user_code.worker import Worker
from tests.support.encrypted import get
from tests.support.heads import OnlyHead
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once
from tests.support.tickets import TOPICS, tickets
from tests.support.waiting import HANG_SECONDS

compile_once()

WORDS = [word for words in TOPICS.values() for word in words]
ENCODER = np.float32(np.random.default_rng(0).normal(size=(8, len(WORDS))))
TABLE = {
    "columns": [{"name": "message", "type": "Text"}, {"name": "team", "type": "Category", "values": list(TOPICS)}],
    "target": "team",
    "text": {"encoding": "Raw"},
    "statistics": "Disabled",
    "scaling": "None",
}
STEPS = {"gradientSteps": {"localRounds": 0, "count": 4}}


class Encoder(OnlyHead):
    def __init__(self):
        super().__init__(8, 2)
        self.words = nn.Parameter(torch.tensor(ENCODER))

    def features(self, x):
        return x @ self.words.T


def site(base):
    class Site(base):
        needs_initial_model = False

        def __init__(self, context):
            table = context.table(tickets(150, context.partition.index), held_out=0.2)
            train, test = (
                (torch.tensor([[float(word in row.text) for word in WORDS] for row in part.x]), torch.tensor(part.y))
                for part in (table.train, table.test)
            )
            super().__init__(context, Encoder(), train, test)

    return Site


def external():
    allowed = {"table": {"texts": True}, "unrelatedTexts": True, "gradientSteps": True}
    return Gate(SiteSettings(PolicySpec.model_validate(allowed), is_external=True, allows_plain_updates=True))


async def run(folder, gate, **spec):
    """Return the last model's tensors and the status. The first site has the gate."""
    document = federation(3, 6, table=TABLE, training=STEPS, **spec)
    worker, learner = Worker(), site(PretrainedLearner)
    async with controller(folder, document) as addresses:
        await asyncio.gather(
            learn(addresses["grpc"], 0, learner, folder, worker=worker, gate=gate),
            *(learn(addresses["grpc"], number, learner, folder, worker=worker) for number in (1, 2)),
        )
        return load((await get(addresses, "models/latest")).content), (await get(addresses, "federation")).json()


async def test_the_rounds_after_the_steps_fine_tune(tmp_path):
    tensors, status = await run(tmp_path, None)
    assert (status["reason"], status["committedRounds"]) == ("MaxRoundsReached", 6)
    assert not np.array_equal(tensors["words"], ENCODER)


async def test_the_plateau_compares_the_fine_tuning_with_the_last_step(tmp_path):
    plateau = {"metric": "loss", "goal": "Minimise", "rounds": 1, "minDelta": "10"}
    _, status = await run(tmp_path, None, termination={"maxRounds": 20, "plateau": plateau})
    assert (status["reason"], status["committedRounds"]) == ("Plateau", 5)


@pytest.mark.parametrize("privacy", [{}, {"privacy": {"secureAggregation": {}}}], ids=["clear", "masks"])
async def test_with_a_site_that_allows_no_fine_tuning_the_study_completes_with_its_head(privacy, tmp_path):
    tensors, status = await run(tmp_path, external(), **privacy)
    assert (status["state"], status["reason"], status["committedRounds"]) == ("Complete", "FineTuningDeclined", 4)
    assert status["message"].count("site-") == 1
    np.testing.assert_array_equal(tensors["words"], ENCODER)
    assert tensors["head.weight"].any()


@pytest.mark.parametrize("restarts", [False, True], ids=["one controller", "restart"])
async def test_such_a_site_that_joins_during_the_fine_tuning_is_refused_and_the_others_go_on(restarts, tmp_path):
    groups = [{"name": "site", "external": True, "maxLearners": 2}]
    privacy = {"secureAggregation": {"type": "None"}}
    document = federation(1, 6, table=TABLE, training=STEPS, learnerGroups=groups, privacy=privacy)
    reached, released = threading.Event(), threading.Event()

    class Held(site(PretrainedLearner)):
        """Waits in the first round of fine-tuning, while the newest version is still that of the last step."""

        def evaluate_before_training(self, weights, task):
            if task.round == 5 and not released.is_set():
                reached.set()
                released.wait(HANG_SECONDS)
                if restarts:
                    raise TaskCancelled
            return super().evaluate_before_training(weights, task)

    async def is_refused(addresses):
        with pytest.raises(FatalError, match=r"site-1 .* has begun to fine-tune .* table\.fineTuning: true"):
            await learn(addresses["grpc"], 1, site(PretrainedLearner), tmp_path, gate=external())

    async with AsyncExitStack() as running:
        addresses = await running.enter_async_context(controller(tmp_path, document))
        early = asyncio.create_task(learn(addresses["grpc"], 0, Held, tmp_path))
        assert await asyncio.to_thread(reached.wait, HANG_SECONDS)
        if restarts:
            early.cancel()
            released.set()
            await asyncio.wait([early])
            await running.aclose()
            addresses = await running.enter_async_context(controller(tmp_path, document))
            await is_refused(addresses)
            await learn(addresses["grpc"], 0, Held, tmp_path)
        else:
            await is_refused(addresses)
            released.set()
            await early
        status = (await get(addresses, "federation")).json()
        tensors = load((await get(addresses, "models/latest")).content)
    assert (status["reason"], status["committedRounds"]) == ("MaxRoundsReached", 6)
    assert [each["state"] for each in status["learners"] if each["id"] == "site-1"] == ["Refused"]
    assert not np.array_equal(tensors["words"], ENCODER)


@pytest.mark.parametrize(
    ("base", "training"),
    [(PretrainedLearner, {}), (TorchLearner, {"gradientSteps": {"localRounds": 0}})],
    ids=["local training", "steps for all layers"],
)
async def test_such_a_site_sends_no_update_of_the_encoder(base, training, tmp_path):
    async with controller(tmp_path, federation(1, 6, table=TABLE, training=training)) as addresses:
        with pytest.raises(FatalError, match=r"table\.fineTuning"):
            await learn(addresses["grpc"], 0, site(base), tmp_path, gate=external())
