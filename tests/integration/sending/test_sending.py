"""Models of which a part is sent, whole: a real controller and real learner sessions.

The oracle of most tests is the same federation with all tensors sent: what is trained must come out equal.
"""

import asyncio
import io
import logging
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from metisfl.archive import unpack
from metisfl_learner import TrainingResult
from metisfl_learner.exits import FatalError
from tests.integration.sending.sites import (
    TRAINING,
    Network,
    Site,
    TiedSite,
    assert_same,
    client_of,
    kind,
    run,
)
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once

compile_once()


@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"transport": {"codec": "Int8"}, "training": {"batchSize": 8, "learningRate": "0.1", "proximalMu": "0.5"}},
        {"transport": {"codec": "TopK"}, "aggregation": {"rule": "FedAvg", "serverOptimizer": {"type": "Adam"}}},
        {"aggregation": {"rule": "Scaffold"}, "transport": {"compression": {"type": "Zstd"}}},
        {"aggregation": {"rule": "Median"}},
    ],
    ids=["FedAvg", "Int8 and FedProx", "TopK and Adam", "Scaffold", "Median"],
)
async def test_what_is_trained_is_as_if_all_were_sent(tmp_path: Path, spec: dict[str, Any]) -> None:
    part, rounds = await run(tmp_path / "part", Site, **spec)
    whole, whole_rounds = await run(tmp_path / "whole", kind(Site, send="all"), **spec)
    assert_same(part, whole, rtol=1e-5, atol=1e-6)
    assert rounds[-1]["bytesReceived"] < 0.25 * whole_rounds[-1]["bytesReceived"]
    model = Network(seed=9)
    model.load_state_dict({name: torch.from_numpy(array) for name, array in part.items()})
    assert torch.equal(model.base.weight, Network().base.weight)


async def test_a_site_with_another_base_fetches_the_federations_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    part, _ = await run(tmp_path / "a", kind(Site, seeds=(0, 5)), rounds=3)
    assert caplog.text.count("fetching the federation's frozen tensors") == 1
    same, _ = await run(tmp_path / "b", Site, rounds=3)
    assert_same(part, same, rtol=1e-6, atol=1e-7)


async def test_personal_tensors_stay_with_their_learner(tmp_path: Path) -> None:
    heads: dict[int, Any] = {}

    class Personal(Site):
        send = ("middle.*", "norm.*")

        def train(self, weights: Any, task: Any) -> Any:
            partition = self.context.partition.index
            self._load(weights)
            if partition in heads:
                np.testing.assert_array_equal(self.model.head.weight.detach(), heads[partition])
            result = super().train(weights, task)
            heads[partition] = self.model.head.weight.detach().numpy().copy()
            return result

    published, _ = await run(tmp_path, Personal, rounds=3)
    assert not any(name.startswith("head") for name in published)
    assert {"base.weight", "middle.weight", "norm.running_mean"} <= published.keys()
    assert np.abs(heads[0] - heads[1]).max() > 0.01
    # A learner that starts again goes on with its own.
    async with controller(tmp_path, federation(2, 4)) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], site, Personal, tmp_path / "learners") for site in range(2)))


class UndeclaredTies(TiedSite):
    def __init__(self, context):
        super().__init__(context)
        self.ties = {}


async def test_tied_tensors_travel_once(tmp_path: Path) -> None:
    embedding = 50 * 8 * 4
    once, rounds = await run(tmp_path / "once", TiedSite)
    twice, both_names = await run(tmp_path / "twice", UndeclaredTies)
    assert both_names[-1]["bytesReceived"] - rounds[-1]["bytesReceived"] == pytest.approx(2 * embedding, abs=200)
    assert_same(once, twice, rtol=1e-6, atol=1e-7)
    np.testing.assert_array_equal(once["output.weight"], once["embedding.weight"])


async def test_tied_tensors_stay_equal_with_a_codec_that_loses_something(tmp_path: Path) -> None:
    model, _ = await run(tmp_path, TiedSite, transport={"codec": "TopK"})
    np.testing.assert_array_equal(model["output.weight"], model["embedding.weight"])


async def test_a_restarted_controller_and_an_archive_go_on(tmp_path: Path) -> None:
    class Faulty(Site):
        def train(self, weights: Any, task: Any) -> Any:
            result = super().train(weights, task)
            return result if task.round < 3 else TrainingResult({}, examples=16)

    at_once, _ = await run(tmp_path / "at-once", Site, rounds=4)
    interrupted, restored = tmp_path / "interrupted", tmp_path / "restored"
    async with controller(interrupted, federation(2, 4, training=TRAINING)) as addresses:
        learners = (learn(addresses["grpc"], site, Faulty, interrupted / "learners") for site in range(2))
        ended = await asyncio.gather(*learners, return_exceptions=True)
        assert [type(error) for error in ended] == [FatalError, FatalError]
        async with client_of(addresses) as client:
            assert (await client.get("/v1/federation")).json()["globalModel"]["version"] == 2
            archive = (await client.get("/v1/archive")).content
    unpack(io.BytesIO(archive), restored / "state")
    for folder in (interrupted, restored):
        continued, rounds = await run(folder, Site, rounds=4)
        assert_same(continued, at_once, rtol=1e-6, atol=1e-7)
        assert [each["version"] for each in rounds] == [1, 2, 3, 4]


async def test_learners_that_send_something_else_are_refused_with_the_reason(tmp_path: Path) -> None:
    await run(tmp_path, Site)
    everything = kind(Site, send="all")
    async with controller(tmp_path, federation(2, 4)) as addresses:
        with pytest.raises(FatalError, match=r"it sends tensor 'base.weight' and 1 more in each round, which"):
            await learn(addresses["grpc"], 0, everything, tmp_path / "learners")
