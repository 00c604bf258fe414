"""Gradient steps with a real controller and real sessions, at sites whose pooled optimum is known."""

import asyncio
import json
import sqlite3
import threading
from contextlib import asynccontextmanager, closing

import numpy as np
import pytest
import torch
from safetensors.numpy import load
from torch import nn

from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner import TaskCancelled
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.exits import FatalError
from metisfl_learner.user_code.worker import Worker
from tests.support.encrypted import get, until
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once
from tests.support.site_policies import entries, policy
from tests.support.waiting import HANG_SECONDS

compile_once()

TRAINING = {"epochs": 3, "batchSize": 100, "learningRate": "0.1", "seed": 1}
STEPS = {"gradientSteps": {"localRounds": 2}}


def rows_of(site):
    """The sites' inputs differ in their spread, and their targets in their slopes."""
    random = np.random.default_rng(site)
    x = random.normal(size=(300, 2)) * [(2, 0.5), (0.5, 2), (1, 1)][site]
    return np.float32(x), np.float32(x @ [(0.4, 0), (0, 0.4), (-0.3, -0.3)][site])[:, None]


class Site(TorchLearner):
    def __init__(self, context):
        x, y = map(torch.tensor, rows_of(context.partition.index))
        model = nn.Linear(2, 1, bias=False)
        nn.init.zeros_(model.weight)
        super().__init__(context, model, (x, y), (-x[:20], -y[:20]), loss=nn.functional.mse_loss)


class OwnLoop(Site):
    def train(self, weights, task):
        assert not task.gradient_step
        return super().train(weights, task)


async def run(folder, rounds, *, first=Site, gate=None, training=STEPS, **spec):
    """Return the last model's weights and the status. The first site has the class `first` and the gate."""
    document = federation(3, rounds, training=TRAINING | training, aggregation={"deterministic": True}, **spec)
    worker = Worker()
    async with controller(folder, document) as addresses:
        await asyncio.gather(
            learn(addresses["grpc"], 0, first, folder, worker=worker, gate=gate),
            *(learn(addresses["grpc"], site, Site, folder, worker=worker) for site in (1, 2)),
        )
        weights = load((await get(addresses, "models/latest")).content)["weight"][0]
        return weights, (await get(addresses, "federation")).json()


@pytest.mark.parametrize("privacy", [{}, {"privacy": {"secureAggregation": {}}}], ids=["clear", "masks"])
async def test_steps_reach_the_pooled_optimum_which_local_training_misses(privacy, tmp_path):
    x, y = map(np.concatenate, zip(*map(rows_of, range(3)), strict=True))
    optimum = np.linalg.lstsq(x, y[:, 0])[0]
    local, _ = await run(tmp_path / "local", 6, training={})
    gate = policy(tmp_path / "site", gradientSteps=True)
    # New projects have 60 rounds. After 30, the momentum still carries the model past the optimum.
    stepped, status = await run(tmp_path / "steps", 60, gate=gate, **privacy)

    assert np.abs(local - optimum).max() > 0.1
    assert np.abs(stepped - optimum).max() < 0.02
    assert status["warnings"] == []
    steps = [entry["round"] for entry in entries(tmp_path / "site", "training") if entry.get("gradientStep")]
    assert steps == list(range(3, 61))


async def test_with_a_setting_that_rules_out_the_steps_all_train_locally_without_a_warning(tmp_path):
    settings = {"first": OwnLoop, "transport": {"codec": "Float16"}}
    expected, _ = await run(tmp_path / "local", 4, training={}, **settings)
    found, status = await run(tmp_path / "steps", 4, **settings)
    np.testing.assert_array_equal(found, expected)
    assert status["warnings"] == []


async def test_a_run_that_ends_before_its_first_step_refuses_nobody(tmp_path):
    _, status = await run(tmp_path, 2, first=OwnLoop)
    assert status["state"] == "Complete"


OBSTACLES = pytest.mark.parametrize(
    ("learner", "options", "remedy"),
    [
        (OwnLoop, lambda _: {}, "without its own train"),
        (Site, lambda folder: {"gate": policy(folder)}, "gradientSteps: true"),
        (Site, lambda _: {"framework": AGGREGATOR}, "without --aggregate"),
    ],
    ids=["class", "policy", "aggregator"],
)


@OBSTACLES
async def test_a_site_without_steps_ends_the_study_before_its_first_round(learner, options, remedy, tmp_path):
    async with controller(tmp_path, federation(3, 4, training=TRAINING | STEPS)) as addresses:
        with pytest.raises(FatalError, match=f"site-0 cannot take .*{remedy}.* without training.gradientSteps"):
            await learn(addresses["grpc"], 0, learner, tmp_path, **options(tmp_path / "site"))
        await until(addresses, lambda status: status["state"] == "Failed")
        status = (await get(addresses, "federation")).json()
    assert (status["reason"], status["committedRounds"]) == ("GradientStepsRefused", 0)
    assert status["message"].count(remedy) == 1


@asynccontextmanager
async def running(addresses, folder, learners):
    """Run the learners, each a group and a class, and yield their tasks."""
    worker = Worker()
    tasks = [
        asyncio.create_task(learn(addresses["grpc"], 0, learner, folder / group, group=group, worker=worker))
        for group, learner in learners.items()
    ]
    try:
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


def endless(groups, local_rounds):
    groups = [{"name": name, "external": True, "maxLearners": 1} for name in groups]
    training = TRAINING | {"gradientSteps": {"localRounds": local_rounds}}
    return federation(1, 100_000, learnerGroups=groups, training=training)


async def further_rounds(addresses, count):
    before = (await get(addresses, "federation")).json()["committedRounds"]
    await until(addresses, lambda status: status["committedRounds"] >= before + count)


def watched(rounds):
    """Return a class that notes for each round whether it is a step."""

    class Watched(Site):
        def evaluate_before_training(self, weights, task):
            rounds[task.round] = task.gradient_step
            return super().evaluate_before_training(weights, task)

    return Watched


@OBSTACLES
async def test_such_a_site_that_comes_later_is_refused_and_the_others_go_on(learner, options, remedy, tmp_path):
    rounds = {}
    async with controller(tmp_path, endless("a", 1)) as addresses, running(addresses, tmp_path, {"a": Site}):
        await further_rounds(addresses, 2)

    async with (
        controller(tmp_path, endless("ab", 1)) as addresses,
        running(addresses, tmp_path, {"a": watched(rounds)}),
    ):
        with pytest.raises(FatalError, match=remedy):
            await learn(addresses["grpc"], 0, learner, tmp_path, group="b", **options(tmp_path / "site"))
        await further_rounds(addresses, 3)
        status = (await get(addresses, "federation")).json()
    assert set(rounds.values()) == {True}
    assert [each["state"] for each in status["learners"] if each["group"] == "b"] == ["Refused"]


async def test_an_evaluator_needs_no_steps(tmp_path):
    groups = [{"name": "site"}, {"name": "judge", "role": "Evaluator"}]
    async with controller(tmp_path, federation(1, 4, training=TRAINING | STEPS, learnerGroups=groups)) as addresses:
        async with running(addresses, tmp_path, {"judge": OwnLoop}) as (judge,):
            await until(addresses, lambda status: any(each["testExamples"] for each in status["evaluators"]))
            await learn(addresses["grpc"], 0, Site, tmp_path)
            await judge
        assert (await get(addresses, "federation")).json()["state"] == "Complete"


async def begun_under_0_10(folder, warning=""):
    """Store two local rounds of sites a and b, in a run that has not ended, as release 0.10.0 does."""
    document = endless("ab", 2)
    document["spec"]["termination"]["maxRounds"] = 2
    async with controller(folder, document) as addresses, running(addresses, folder, {"a": Site, "b": Site}) as sites:
        await asyncio.gather(*sites)
    with closing(sqlite3.connect(folder / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', completed_at = NULL, published_version = NULL")
        history.execute("DELETE FROM fixed_fields WHERE path IN ('training.method', 'training.stage')")
        if warning:
            history.execute(
                "INSERT INTO warnings (reason, learner, message, rounds, last_round) VALUES (?, '', ?, 1, 3)",
                ("SettingIgnored", warning),
            )


async def steps_without_site_b(folder):
    """Return which methods the rounds have after a restart without site b."""
    rounds = {}
    async with controller(folder, endless("a", 2)) as addresses, running(addresses, folder, {"a": watched(rounds)}):
        await further_rounds(addresses, 2)
    return set(rounds.values())


async def test_a_run_of_0_10_that_trains_locally_goes_on_so_without_that_site(tmp_path):
    warning = (
        "the learners train locally instead of taking training.gradientSteps, which can give a worse model if the "
        "sites differ; b-0 cannot take them: a learner needs gradientSteps: true in its site's policy"
    )
    await begun_under_0_10(tmp_path, warning)
    assert await steps_without_site_b(tmp_path) == {False}
    assert await steps_without_site_b(tmp_path) == {False}


@pytest.mark.parametrize(("site_b", "takes_steps"), [(Site, True), (OwnLoop, False)])
async def test_a_run_of_0_10_before_its_first_step_keeps_its_sites_and_stores_its_method(site_b, takes_steps, tmp_path):
    await begun_under_0_10(tmp_path)
    rounds = {}
    learners = {"a": watched(rounds), "b": site_b}
    async with controller(tmp_path, endless("ab", 2)) as addresses, running(addresses, tmp_path, learners):
        await further_rounds(addresses, 2)
        warnings = (await get(addresses, "federation")).json()["warnings"]
    assert any("train locally instead" in each["message"] for each in warnings) != takes_steps
    assert set(rounds.values()) == await steps_without_site_b(tmp_path) == {takes_steps}


async def test_an_edit_that_adds_steps_refuses_a_connected_site_without_them(tmp_path):
    document = endless("a", 0)
    document["spec"]["training"]["proximalMu"] = "0.1"
    async with controller(tmp_path, document) as addresses, running(addresses, tmp_path, {"a": OwnLoop}) as (site,):
        await further_rounds(addresses, 1)
        (tmp_path / "edited.json").write_text(json.dumps(endless("a", 0)))
        (tmp_path / "edited.json").replace(tmp_path / "federation.json")
        with pytest.raises(FatalError, match="a-0 cannot take the study's gradient steps"):
            await site


async def test_the_local_baseline_trains_locally(tmp_path):
    baselines = []
    for name, training in (("local", {}), ("steps", STEPS)):
        await run(tmp_path / name, 5, training=training, evaluation={"localBaseline": True})
        files = sorted((tmp_path / name / "0" / "local-baseline").rglob("model*"))
        baselines.append([file.read_bytes()[-8:] for file in files])
    assert baselines[0] == baselines[1] != []


async def test_a_restarted_controller_takes_the_same_steps(tmp_path):
    expected, _ = await run(tmp_path / "whole", 9)

    folder = tmp_path / "restarted"
    document = federation(3, 9, training=TRAINING | STEPS, aggregation={"deterministic": True})
    worker, stopped = Worker(), threading.Event()

    class Held(Site):
        def evaluate_before_training(self, weights, task):
            if task.round == 6:
                stopped.wait(HANG_SECONDS)
                raise TaskCancelled
            return super().evaluate_before_training(weights, task)

    async with controller(folder, document) as addresses:
        sites = [asyncio.create_task(learn(addresses["grpc"], site, Held, folder, worker=worker)) for site in range(3)]
        await until(addresses, lambda status: status["committedRounds"] == 5)
        for site in sites:
            site.cancel()
        stopped.set()
        await asyncio.wait(sites)
    found, _ = await run(folder, 9)
    np.testing.assert_array_equal(found, expected)
