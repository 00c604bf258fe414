"""PyTorch learners that send only some of their tensors, and federations of them."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

import httpx
import numpy as np
import torch
from safetensors.numpy import load
from torch import nn

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.tensors.sending import Send
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.waiting import HANG_SECONDS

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
        super().__init__(context, Tied(), (words[0], words[1]), (words[1], words[0]))


def kind(base: type[TorchLearner], **attributes: Any) -> type[TorchLearner]:
    return type("Mine", (base,), attributes)


ONE_STILL_ROUND = {"rounds": 1, "accept": ["ModelNeverChanged"]}
"""The arguments of `run` for learners that send back the initial model."""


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
    return plain_client(base_url=f"http://{addresses['http']}", timeout=HANG_SECONDS)


def assert_same(got: Mapping[str, Any], expected: Mapping[str, Any], **tolerance: float) -> None:
    assert got.keys() == expected.keys()
    for name, array in expected.items():
        np.testing.assert_allclose(got[name], array, err_msg=name, **tolerance)
