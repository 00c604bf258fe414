"""Secure aggregation with CKKS, with a real controller in this process."""

import asyncio
import threading
from dataclasses import replace

import numpy as np
import pytest

from metisfl_controller.aggregation.ckks import EncryptedSum
from metisfl_controller.aggregation.mapped import is_mapped
from metisfl_learner import TrainingResult
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy import ckks
from tests.support.encrypted import CKKS, Site, expected, get, site, sites, until, version
from tests.support.in_process import controller, federation
from tests.support.waiting import HANG_SECONDS

THREE_OF_FOUR = {
    "protocol": {"synchronous": {"quorumPercent": 75}},
    "selection": {"minLearners": 4},
    **CKKS,
}


@pytest.mark.parametrize("fault", ["one bit", "an earlier round", "another learner"])
async def test_a_damaged_or_replayed_update_is_refused_and_the_others_make_the_version(tmp_path, monkeypatch, fault):
    encrypt, sent = ckks.Ckks.encrypt, {}

    def faulty(self, result, layout):
        learner = self._terms.learner_id
        content = sent[learner, result.produces] = encrypt(self, result, layout)
        if (learner, result.produces) != ("site-1", 2):
            return content
        if fault == "an earlier round":
            return sent[learner, 1]
        if fault == "another learner":
            return encrypt(self, replace(result, task_id=result.task_id.replace(learner, "site-0")), layout)
        content[0] ^= 1
        return content

    monkeypatch.setattr(ckks.Ckks, "encrypt", faulty)
    async with controller(tmp_path, federation(4, 2, **THREE_OF_FOUR)) as addresses:
        await sites(addresses["grpc"], 4, tmp_path)
        warning, left_out = (await get(addresses, "federation")).json()["warnings"]
    assert left_out["reason"] == "ExamplesLeftOut"
    assert (warning["reason"], warning["learner"]) == ("UpdateRefused", "site-1")
    assert "it is damaged, or the result of another task" in warning["message"]
    np.testing.assert_allclose(version(tmp_path, 2)["w"], expected([[0, 1, 2, 3], [0, 2, 3]]), rtol=0, atol=1e-6)


async def test_a_value_out_of_range_fails_its_training_and_no_sum_has_too_few_updates(tmp_path, stopped_clock):
    class Diverging(Site):
        def train(self, weights, task):
            if task.round == 3:
                stopped_clock.start()
            result = super().train(weights, task)
            factor = np.float32(1e20 if task.round > self.site + 1 or self.site == 0 else 1)
            return TrainingResult({"w": result.weights["w"] * factor}, result.examples)

    spec = THREE_OF_FOUR | {"protocol": {"synchronous": {"quorumPercent": 25, "roundDeadlineSeconds": 1}}}
    async with controller(tmp_path, federation(4, 5, **spec)) as addresses:
        await sites(addresses["grpc"], 4, tmp_path, Diverging)
        status = (await get(addresses, "federation")).json()
    assert (status["state"], status["committedRounds"]) == ("Failed", 2)
    assert "the most that CKKS can add" in str(status)
    np.testing.assert_allclose(version(tmp_path, 2)["w"], expected([[1, 2, 3]] * 2), rtol=0, atol=1e-6)


async def test_a_sum_beyond_the_memory_budget_is_made_in_a_file(tmp_path, monkeypatch):
    class Large(Site):
        def initial_weights(self):
            return {"w": self.weights, "large": np.zeros(20_000, np.float32)}

        def train(self, weights, task):
            result = super().train(weights, task)
            return TrainingResult(result.weights | {"large": weights["large"] + 1}, result.examples)

    mapped, finish = [], EncryptedSum.finish

    def watched(*arguments):
        mapped.append(is_mapped(total := finish(*arguments)))
        return total

    monkeypatch.setattr(EncryptedSum, "finish", watched)
    async with controller(tmp_path, federation(3, 2, controller={"memoryBudget": "1Mi"}, **CKKS)) as addresses:
        await sites(addresses["grpc"], 3, tmp_path, Large)
    assert mapped == [True, True]
    assert (version(tmp_path, 2)["large"] == 2).all()
    np.testing.assert_allclose(version(tmp_path, 2)["w"], expected([[0, 1, 2]] * 2), rtol=0, atol=1e-6)


async def test_a_late_joiner_needs_only_the_key(tmp_path):
    joined = threading.Event()

    class Waiting(Site):
        def train(self, weights, task):
            assert task.round == 1 or joined.wait(HANG_SECONDS)
            return super().train(weights, task)

    groups = [{"name": "site", "external": True, "maxLearners": 4}]
    async with controller(tmp_path, federation(4, 3, learnerGroups=groups, **CKKS)) as addresses:
        first = asyncio.ensure_future(sites(addresses["grpc"], 3, tmp_path, Waiting))
        await until(addresses, lambda status: status["committedRounds"] == 1)
        late = asyncio.ensure_future(site(addresses["grpc"], 3, tmp_path))
        await until(addresses, lambda status: sum(learner["connected"] for learner in status["learners"]) == 4)
        joined.set()
        await asyncio.gather(first, late)
        rounds = (await get(addresses, "rounds")).json()
    contributors = [[int(name[-1]) for name in each["contributors"]] for each in rounds]
    assert [len(each) for each in contributors[::2]] == [3, 4]
    np.testing.assert_allclose(version(tmp_path, 3)["w"], expected(contributors), rtol=0, atol=1e-6)


async def test_a_learner_without_tenseal_says_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setattr(ckks, "CKKS", ("absent",))
    async with controller(tmp_path, federation(3, 1, **CKKS)) as addresses:
        with pytest.raises(FatalError, match=r"Ckks requires absent, which is not installed; .*\[ckks\]"):
            await site(addresses["grpc"], 0, tmp_path)
