"""Learners with a model key, for a controller in this process."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
import numpy as np

from metisfl.encryption.files import decrypt_file
from metisfl.encryption.keys import ModelKey
from metisfl.sites.settings import SiteSettings
from metisfl.wire.model_files import Model, read_model
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.safeguards import Safeguards
from tests.faults.network import Link
from tests.support.controller_rest import plain_client
from tests.support.in_process import learn
from tests.support.waiting import HANG_SECONDS

KEY = ModelKey(bytes(range(100, 132)))
SWARM = {"topology": {"type": "Swarm"}}
CKKS = {"privacy": {"secureAggregation": {"type": "Ckks"}}}
SCHEMES = {"Swarm": SWARM, "Ckks": CKKS}
"""The fields of `spec` for each scheme."""

SIZE = 500


def trained(weights: Any, site: int, number: int) -> Any:
    """What a site makes of the weights in a round."""
    return (weights + np.random.default_rng([site, number]).normal(size=SIZE)).astype(np.float32)


def examples(site: int) -> int:
    return 10 + 7 * site


def expected(sites_by_round: list[list[int]]) -> Any:
    """FedAvg in float64, with these contributors."""
    model = np.zeros(SIZE, np.float32)
    for number, sites in enumerate(sites_by_round, 1):
        models = [trained(model, site, number).astype(np.float64) for site in sites]
        model = np.average(models, axis=0, weights=list(map(examples, sites))).astype(np.float32)
    return model


class Site(Learner):
    train_examples, test_examples = 10, 5

    def __init__(self, context):
        super().__init__(context)
        self.site = int(context.learner_id.rpartition("-")[2])
        self.weights = np.zeros(SIZE, np.float32)

    def initial_weights(self):
        return {"w": self.weights}

    def train(self, weights, task):
        self.weights = trained(weights["w"], self.site, task.round)
        return TrainingResult({"w": self.weights}, examples(self.site))

    def evaluate(self, weights):
        return Evaluation(5, {"spread": float(weights["w"].std())})


async def site(address: str, ordinal: int, folder: Path, kind: type[Learner] = Site, key=KEY, policy=None, **more):
    """One learner until STOP. Its ledger is in `folder`/ORDINAL."""
    gate = Gate(SiteSettings(policy), ledger=Ledger(folder / str(ordinal)), safeguards=Safeguards(key=key))
    await learn(address, ordinal, kind, folder, gate=gate, **more)


async def sites(address: str, count: int, folder: Path, kind: type[Learner] = Site) -> None:
    await asyncio.gather(*(site(address, ordinal, folder, kind) for ordinal in range(count)))


@asynccontextmanager
async def following(addresses: dict[str, str]) -> AsyncIterator[str]:
    """One address for controllers that replace each other, and whose `addresses` are updated."""
    link = Link(lambda: ("127.0.0.1", int(addresses["grpc"].rpartition(":")[2])))
    await link.start()
    try:
        yield link.address
    finally:
        await link.close()


async def get(addresses: dict[str, str], path: str) -> httpx.Response:
    async with plain_client(trust_env=False) as client:
        return (await client.get(f"http://{addresses['http']}/v1/{path}")).raise_for_status()


async def until(addresses: dict[str, str], condition) -> dict[str, Any]:
    """The first status that meets the condition."""
    async with asyncio.timeout(HANG_SECONDS):
        while not condition(status := (await get(addresses, "federation")).json()):  # noqa: ASYNC110 - polls REST
            await asyncio.sleep(0.02)
    return status


def decrypted(file: Path, folder: Path) -> Model:
    decrypt_file(file, folder / "decrypted.safetensors", KEY)
    return read_model(folder / "decrypted.safetensors")


def version(folder: Path, number: int) -> Model:
    """A version that the controller in `folder` has stored."""
    return decrypted(folder / "state" / "models" / f"v{number:06d}.safetensors", folder)
