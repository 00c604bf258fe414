"""A controller that was restored from a backup repeats masked rounds with their earlier contributors."""

import asyncio
import shutil

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn


class Adder(Learner):
    train_examples = test_examples = 10

    def initial_weights(self):
        return {"w": np.zeros(4, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, 10, batches=1)

    def evaluate(self, weights):
        return Evaluation(10, {"loss": 1.0})


def study(sites, rounds):
    groups = [{"name": site, "external": True, "maxLearners": 1} for site in sites]
    return federation(0, rounds, learnerGroups=groups, privacy={"secureAggregation": {}})


async def contributors_of_rounds(folder, sites, rounds):
    async with (
        controller(folder, study(sites, rounds)) as addresses,
        plain_client(base_url=f"http://{addresses['http']}") as client,
    ):
        await asyncio.gather(*(learn(addresses["grpc"], 0, Adder, folder / site, group=site) for site in sites))
        warnings = (await client.get("/v1/federation")).json()["warnings"]
        found = [len(each["contributors"]) for each in (await client.get("/v1/rounds")).json()]
        return found, [warning["reason"] for warning in warnings]


async def test_a_further_site_takes_part_only_in_rounds_that_were_never_opened(tmp_path):
    async with controller(tmp_path, study("abc", 2)):
        pass
    backup = shutil.copytree(tmp_path / "state", tmp_path / "backup")
    assert await contributors_of_rounds(tmp_path, "abc", 2) == ([3, 3], [])
    shutil.rmtree(tmp_path / "state")
    backup.rename(tmp_path / "state")
    assert await contributors_of_rounds(tmp_path, "abcd", 3) == ([3, 3, 4], ["RoundRepeated"])
