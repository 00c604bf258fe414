"""A root with an aggregator, site-0, and one direct learner, site-1. Controllers and sessions are real."""

import asyncio
import re
import threading
from contextlib import closing

import ml_dtypes
import numpy as np
import pytest
import safetensors.numpy

from metisfl_controller.state.frozen_replacement import finish_replacement, replace_frozen
from metisfl_controller.state.store import Store
from tests.support.kernels import compile_once
from tests.support.steppers import Pretrained, Stepper, never_finish, running, stepper
from tests.support.waiting import HANG_SECONDS, eventually, until

compile_once()


async def complete(*arguments, **options):
    """The root's last metrics, and its rounds."""
    async with running(*arguments, **options) as (root, _, tasks):
        await asyncio.gather(*tasks)
        status = (await root.get("/v1/federation")).json()
        assert status["state"] == "Complete", status["message"]
        return {metric["name"]: metric["value"] for metric in status["metrics"]}, (await root.get("/v1/rounds")).json()


async def interrupt_in_round_3(folder, member=Stepper, **options):
    reached = threading.Event()

    class Held(member):
        def before_training(self, task):
            if task.round == 3:
                reached.set()
                never_finish(self, task)

    async with running(folder, [Held, member], member, rounds=3, **options):
        await until(reached.is_set)


async def test_a_metric_that_one_member_lacks_has_the_weight_of_the_others(tmp_path):
    members = [stepper(auc=1.0), stepper(auc=np.nan, train_examples=990, test_examples=990)]
    metrics, rounds = await complete(tmp_path, members, stepper(train_examples=100, test_examples=100), rounds=1)
    assert metrics["auc"] == rounds[0]["trainMetrics"]["auc"] == pytest.approx((10 * 1.0 + 100 * 0.5) / 110)


async def test_a_round_that_began_without_evaluation_is_evaluated_if_the_restarted_parent_asks(tmp_path):
    await interrupt_in_round_3(tmp_path, evaluation={"everyRounds": 5})
    trained = []
    member = stepper(auc=0.8, before_training=lambda _, task: trained.append(task.round))
    metrics, rounds = await complete(tmp_path, [member, member], rounds=3)
    assert {metric["name"]: metric["value"] for metric in rounds[1]["metrics"]} == pytest.approx({"w": 2, "auc": 0.7})
    assert (metrics["w"], trained) == (3, [3, 3])


async def test_a_bfloat16_model_is_averaged(tmp_path):
    *members, direct = (stepper(dtype=ml_dtypes.bfloat16, step=step) for step in (1, 3, 8))
    metrics, _ = await complete(tmp_path, members, direct)
    assert metrics["w"] == 8


async def test_every_buffered_update_of_a_group_comes_from_a_training_of_its_own(tmp_path):
    seeds = []
    member = stepper(before_training=lambda _, task: seeds.append(task.seed))
    protocol = {"type": "Asynchronous", "asynchronous": {"bufferSize": 4, "mixing": "1"}}
    _, rounds = await complete(tmp_path, [member], stepper(before_training=never_finish), rounds=1, protocol=protocol)
    assert len(set(seeds)) >= rounds[0]["updates"] == 4


@pytest.mark.slow
async def test_a_group_with_a_quorum_counts_although_one_member_never_trains_or_evaluates(tmp_path):
    def hang(_, weights, progress):
        eventually(lambda: progress.cancelled, "the task is cancelled")

    slow = stepper(before_training=never_finish, evaluate_without_training=hang)
    protocol = {"synchronous": {"quorumPercent": 50, "roundDeadlineSeconds": 8}}
    metrics, _ = await complete(tmp_path, [stepper(step=3, auc=1.0), slow], rounds=1, protocol=protocol)
    assert metrics == {"w": 2, "auc": 0.75}


@pytest.mark.slow
@pytest.mark.usefixtures("without_pauses")
async def test_a_group_without_a_quorum_continues_in_its_parents_next_attempt(tmp_path):
    go = threading.Event()
    slow = stepper(step=4, before_training=lambda *_: go.wait(HANG_SECONDS))
    protocol = {"synchronous": {"roundDeadlineSeconds": 4}}
    async with running(tmp_path, [Stepper, slow], rounds=1, protocol=protocol) as (root, _, tasks):
        await until(lambda: root.get("/v1/federation"), accept=lambda r: (r.json()["round"] or {}).get("attempt") == 2)
        go.set()
        await asyncio.gather(*tasks)
        assert safetensors.numpy.load((await root.get("/v1/models/1")).content)["w"][0] == 2


async def test_a_given_frozen_base_reaches_the_members_and_survives_a_restart(tmp_path):
    file = tmp_path / "given.safetensors"
    safetensors.numpy.save_file({"w": np.zeros(4, np.float32), "base": np.full(4, 5, np.float32)}, file)
    given = {"from": "File", "file": str(file)}
    await interrupt_in_round_3(tmp_path, Pretrained, initialModel=given)
    async with running(tmp_path, [Pretrained] * 2, Pretrained, rounds=3, initialModel=given) as (root, group, tasks):
        wrong = await group.put("/v1/tensors/frozen", content=safetensors.numpy.save({"base": np.zeros(3)}))
        assert (wrong.status_code, "'base'" in wrong.text) == (422, True)
        await asyncio.gather(*tasks)
        for api in (root, group):
            model = safetensors.numpy.load((await api.get("/v1/models/latest")).content)
            assert (model["w"][0], model["base"][0]) == (15, 5)
        assert list(safetensors.numpy.load((await group.get("/v1/models/latest?sentOnly=true")).content)) == ["w"]


async def test_an_interrupted_replacement_of_frozen_tensors_is_finished_at_the_next_start(tmp_path, monkeypatch):
    await complete(tmp_path, [Pretrained], Pretrained, rounds=1)
    safetensors.numpy.save_file({"base": np.full(4, 5, np.float32)}, tmp_path / "base")
    state = tmp_path / "group" / "state"
    with closing(Store(state, "uid", "group", adopt=True)) as store, (tmp_path / "base").open("rb") as file:
        before = store.frozen_sha256
        monkeypatch.setattr(store, "record_unsent", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            replace_frozen(store, file)
    with closing(Store(state, "uid", "group")) as store:
        finish_replacement(store)
        store.check_published(store.snapshot().latest)
        assert store.frozen_sha256 != before


@pytest.mark.parametrize("kept", [True, False], ids=["version 0 is kept", "version 0 was removed"])
async def test_a_trained_group_never_supplies_its_model_as_version_0(tmp_path, kept):
    await interrupt_in_round_3(tmp_path)
    if not kept:
        (tmp_path / "group" / "state" / "models" / "v000000.safetensors").unlink()
    direct = stepper(initial_weights=lambda _: {"w": np.full(4, 100, np.float32)})
    metrics, _ = await complete(tmp_path, [Stepper] * 2, direct, rounds=1, root="another")
    assert metrics["w"] == (1 if kept else 101)


async def test_tied_tensors_fit_if_the_group_sends_them_once_and_the_root_twice(tmp_path):
    tied = stepper(ties={"b": "a"}, initial_weights=lambda _: {name: np.zeros(4, np.float32) for name in "abw"})
    # With a learner that has not joined, the root cannot know that all support ties.
    groups = [{"name": "site", "external": True, "maxLearners": 3}]
    metrics, _ = await complete(tmp_path, [tied], tied, learnerGroups=groups, selection={"minLearners": 2})
    assert metrics["w"] == 2


async def test_the_warnings_of_a_group_reach_its_parent_without_unshared_text(tmp_path):
    def diverge_in_round_1(self, task):
        self.step = np.nan if task.round == 1 else 1

    members = [Stepper, stepper(step=np.nan), stepper(before_training=diverge_in_round_1)]
    async with running(tmp_path, members) as (root, _, tasks):
        await asyncio.gather(*tasks)
        status = (await root.get("/v1/federation")).json()
    assert re.match(r"LearnerAlwaysFailed: a learner has failed .*\(site-0/site-1: ", status["message"])
    *warnings, left_out = status["warnings"]
    assert "25 % of the training examples (10 of 40), which are at site-0 (some of its learners)" in left_out["message"]
    assert sorted((each["reason"], each["learner"], each["rounds"], each["lastRound"]) for each in warnings) == [
        ("NeverContributed", "site-0/site-1", 2, 2),
        ("TaskFailed", "site-0/site-1", 2, 2),
        ("TaskFailed", "site-0/site-2", 1, 1),
    ]
    assert all(each["message"].startswith("see this site's log") for each in warnings)
