"""Models of which a part is sent, whole: a real controller and real learner sessions.

The oracle of most tests is the same federation with all tensors sent: what is trained must come out equal.
"""

from __future__ import annotations

import asyncio
import io
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

import httpx
import numpy as np
import pytest
import torch
from safetensors.numpy import load
from torch import nn

from metisfl.archive import unpack
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import LearnerContext, TrainingResult
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.sending import Send
from metisfl_learner.exits import FatalError
from tests.integration.in_process import controller, federation, learn
from tests.kernels import compile_once

compile_once()

OLD = [number for number in pb.Capability.values() if number != pb.CAPABILITY_PARTIAL_MODELS]
"""What learners of the first release announce."""

TRAINING = {"epochs": 2, "batchSize": 8, "learningRate": "0.1"}


class Network(nn.Module):
    """A frozen base, which is nine tenths of the parameters, and what is trained on top of it."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__()
        self.base = nn.Linear(64, 48)
        self.norm = nn.BatchNorm1d(48)
        self.middle = nn.Linear(48, 4)
        self.head = nn.Linear(4, 3)
        fill(self, seed)
        self.base.requires_grad_(False)

    def forward(self, x: Any) -> Any:
        return self.head(torch.relu(self.middle(self.norm(self.base(x)))))


class Tied(nn.Module):
    """A small language model, as most are: the output layer is the embedding."""

    def __init__(self) -> None:
        super().__init__()
        self.embedding = nn.Embedding(50, 8)
        self.middle = nn.Linear(8, 8)
        self.output = nn.Linear(8, 50, bias=False)
        fill(self, 0)
        self.output.weight = self.embedding.weight

    def forward(self, x: Any) -> Any:
        return self.output(torch.tanh(self.middle(self.embedding(x))))


def fill(module: nn.Module, seed: int) -> None:
    """The same values whichever thread makes the module."""
    numbers = np.random.default_rng(seed)
    with torch.no_grad():
        for parameter in module.parameters():
            parameter.copy_(torch.from_numpy(numbers.normal(0, 0.3, parameter.shape).astype(np.float32)))


class Site(TorchLearner):
    """Its data depend on its partition."""

    send: ClassVar[Send] = "trainable"
    seeds: ClassVar[Sequence[int]] = (0, 0, 0)
    """Of each site's own base."""

    def __init__(self, context: LearnerContext) -> None:
        partition = context.partition.index
        numbers = np.random.default_rng(partition)
        x = torch.from_numpy(numbers.normal(partition, 1, (24, 64)).astype(np.float32))
        y = torch.from_numpy(numbers.integers(0, 3, 24))
        super().__init__(context, Network(self.seeds[partition]), (x[:16], y[:16]), (x[16:], y[16:]), send=self.send)


class TiedSite(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        words = torch.from_numpy(np.random.default_rng(context.partition.index).integers(0, 50, (2, 24)))
        super().__init__(context, Tied(), (words[0], words[1]), (words[0], words[1]))


def kind(base: type[TorchLearner], **attributes: Any) -> type[TorchLearner]:
    return type("Mine", (base,), attributes)


async def run(
    folder: Path,
    learner_class: type[TorchLearner],
    rounds: int = 2,
    sites: int = 2,
    capabilities: Sequence[Sequence[int] | None] = (None, None, None),
    **spec: Any,
) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """The published model as the REST API gives it, and the rounds."""
    spec = {"training": TRAINING, **spec}
    async with controller(folder, federation(sites, rounds, **spec)) as addresses:
        async with asyncio.TaskGroup() as group:
            for site in range(sites):
                state, supported = folder / "learners", capabilities[site]
                group.create_task(learn(addresses["grpc"], site, learner_class, state, capabilities=supported))
        async with client_of(addresses) as client:
            status = (await client.get("/v1/federation")).json()
            assert status["state"] == "Complete", status
            answer = await client.get("/v1/models/latest")
            assert len(answer.content) == status["globalModel"]["bytes"] == int(answer.headers["Content-Length"])
            return load(answer.content), (await client.get("/v1/rounds")).json()


def client_of(addresses: Mapping[str, str]) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=f"http://{addresses['http']}", timeout=30)


def assert_same(got: Mapping[str, Any], expected: Mapping[str, Any], **tolerance: float) -> None:
    assert got.keys() == expected.keys()
    for name, array in expected.items():
        np.testing.assert_allclose(got[name], array, err_msg=name, **tolerance)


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


async def test_tied_tensors_travel_once(tmp_path: Path) -> None:
    embedding = 50 * 8 * 4
    once, rounds = await run(tmp_path / "once", TiedSite)
    twice, old_rounds = await run(tmp_path / "twice", TiedSite, capabilities=(None, OLD))
    assert old_rounds[-1]["bytesReceived"] - rounds[-1]["bytesReceived"] == pytest.approx(2 * embedding, abs=200)
    assert_same(once, twice, rtol=1e-6, atol=1e-7)
    np.testing.assert_array_equal(once["output.weight"], once["embedding.weight"])


@pytest.mark.parametrize(
    ("spec", "warns"),
    [
        ({"aggregation": {"clipNorm": "1"}}, True),
        ({"aggregation": {"rule": "CenteredClip"}}, True),
        ({"transport": {"codec": "TopK"}}, True),
        ({"transport": {"codec": "TopK"}, "capabilities": (None, None)}, False),
        ({"aggregation": {"rule": "Median"}}, False),
    ],
)
async def test_tied_tensors_that_are_sent_twice_cause_a_warning_if_results_change(
    spec: dict[str, Any], warns: bool, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    await run(tmp_path, TiedSite, rounds=1, **{"capabilities": (None, OLD), **spec})
    assert ("'output.weight' are sent twice" in caplog.text) == warns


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
    """All or part: one of today's that sends all, and one of the first release, which cannot do otherwise."""
    await run(tmp_path, Site)
    everything = kind(Site, send="all")
    async with controller(tmp_path, federation(2, 4)) as addresses:
        with pytest.raises(FatalError, match=r"it sends tensor 'base.weight' and 1 more in each round, which"):
            await learn(addresses["grpc"], 0, everything, tmp_path / "learners")
        with pytest.raises(FatalError, match="does not leave out tensors that need not travel"):
            await learn(addresses["grpc"], 1, everything, tmp_path / "learners", capabilities=OLD)
