"""The account of who has made the model, compared with models in which each learner has an entry of its own."""

import asyncio
import sqlite3
from contextlib import closing

import numpy as np
import pytest
import safetensors.numpy

from metisfl.api import FederationDocument
from metisfl_driver.cluster.sites import absences, site_states
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn
from tests.support.waiting import HANG_SECONDS

EXAMPLES = (600, 300, 100)
FIELDS = ("id", "trainExamples", "exampleShare", "weightShare", "lastVersion")
TWO_OF_THREE = {"selection": {"type": "RoundRobin", "roundRobin": {"learners": 2}}}


def site(index, adds=False):
    """It uploads the model with a 1 in its own entry or, with `adds`, adds that to the model that it has received."""

    class Site(Learner):
        train_examples, test_examples = EXAMPLES[index], 1

        def initial_weights(self):
            return {"w": np.zeros(3, np.float32)}

        def train(self, weights, task):
            own = np.eye(3, dtype=np.float32)[index]
            return TrainingResult({"w": weights["w"] + own if adds else own}, self.train_examples)

        def evaluate(self, weights):
            return Evaluation(1, {"sum": float(weights["w"].sum())})

    return Site


def asynchronous(**settings):
    published = {"mixing": "0.6", "staleness": {"type": "Polynomial"}, "maxStaleness": 20}
    protocol = {"type": "Asynchronous", "asynchronous": published | settings}
    return {"protocol": protocol, "selection": {"minLearners": 3}}


async def run(folder, document, adds=False):
    """The final status and model."""
    async with controller(folder, document) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], index, site(index, adds), folder) for index in range(3)))
        status = (await get(addresses, "/v1/federation")).json()
        model = await get(addresses, f"/v1/models/{status['globalModel']['version']}")
    assert status["state"] == "Complete"
    return status, safetensors.numpy.load(model.content)["w"]


async def after_restart(folder, document):
    async with controller(folder, document) as addresses:
        return (await get(addresses, "/v1/federation")).json()


def column(status, field):
    return [learner.get(field) for learner in status["learners"]]


def account(status):
    return status["trainedOn"], [column(status, field) for field in FIELDS]


@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"aggregation": {"weighting": "Participants"}},
        {"privacy": {"secureAggregation": {}}},
        {"protocol": {"type": "SemiSynchronous"}},
        TWO_OF_THREE,
        TWO_OF_THREE | {"aggregation": {"rule": "FedRec"}},
    ],
    ids=["examples", "participants", "masks", "semi-synchronous", "selection", "FedRec"],
)
async def test_the_shares_after_rounds_are_those_of_the_model(tmp_path, spec):
    document = federation(3, 3, **spec)
    status, model = await run(tmp_path, document)
    assert column(status, "weightShare") == pytest.approx(model, abs=1e-5)
    assert column(status, "exampleShare") == [0.6, 0.3, 0.1]
    assert sorted(column(status, "lastVersion")) == [2 if "selection" in spec else 3, 3, 3]
    assert status["trainedOn"] == {"examples": 1000, "learners": 3, "members": 3}
    assert "ExamplesLeftOut" not in [each["reason"] for each in status["warnings"]]
    assert account(await after_restart(tmp_path, document)) == account(status)


@pytest.mark.parametrize("buffer_size", [1, 2])
async def test_asynchronous_shares_are_those_of_the_model_also_in_an_earlier_state_directory(tmp_path, buffer_size):
    document = federation(3, 9, **asynchronous(bufferSize=buffer_size))
    status, model = await run(tmp_path, document, adds=buffer_size > 1)
    shares = model / model.sum() if buffer_size > 1 else model
    assert column(status, "weightShare") == pytest.approx(shares, abs=1e-6)

    remixed = federation(3, 9, **asynchronous(bufferSize=buffer_size, mixing="0.1", staleness={"type": "Constant"}))
    assert account(await after_restart(tmp_path, remixed)) == account(status)

    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as database:
        database.executescript("DROP TABLE members; DROP TABLE task_weights")
    assert column(await after_restart(tmp_path, document), "weightShare") == pytest.approx(shares[shares > 0], abs=1e-6)


@pytest.mark.parametrize("buffer_size", [1, 4])
async def test_the_shares_of_balanced_steps_are_those_of_the_model(tmp_path, buffer_size):
    protocol = {"type": "Asynchronous", "asynchronous": {"bufferSize": buffer_size}}
    status, model = await run(tmp_path, federation(3, 9, protocol=protocol, selection={"minLearners": 3}), adds=True)
    assert column(status, "weightShare") == pytest.approx(model / model.sum(), abs=1e-6)
    # A synchronous round of these learners adds 1 to the sum of the model's entries.
    done, worth = status["message"].split("; the training is worth about ")
    assert done == "all 9 versions are done"
    assert float(worth.removesuffix(" synchronous rounds")) == pytest.approx(model.sum(), abs=0.051)


async def test_after_a_restart_only_a_new_site_has_not_yet_joined(tmp_path):
    groups = [{"name": "site", "external": True, "maxLearners": 1}]
    async with controller(tmp_path, federation(1, 100_000, learnerGroups=groups)) as addresses:
        learner = asyncio.create_task(learn(addresses["grpc"], 0, site(0), tmp_path))
        async with asyncio.timeout(HANG_SECONDS):
            while not (await get(addresses, "/v1/rounds")).json():
                assert not learner.done()
    learner.cancel()
    await asyncio.wait([learner])

    groups.append({"name": "new", "external": True, "maxLearners": 1})
    status = await after_restart(tmp_path, federation(2, 100_000, learnerGroups=groups))
    assert status["notJoined"] == ["new"]
    document = FederationDocument.model_validate(status)
    since = f"since {document.absent_since['site-0']:%Y-%m-%d %H:%M} UTC"
    assert site_states(document) == ["new: not yet joined", f"site-0: lost ({since})"]
    assert absences(document) == f"site-0 {since}, new (not yet joined)"
    again = await after_restart(tmp_path, federation(2, 100_000, learnerGroups=groups))
    assert again["absentSince"] == status["absentSince"]

    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as database, database:
        database.execute("UPDATE members SET has_left = 1")
    departed = await after_restart(tmp_path, federation(2, 100_000, learnerGroups=groups))
    assert absences(FederationDocument.model_validate(departed)) == f"site-0 {since} (left), new (not yet joined)"


async def test_an_invited_site_counts_for_the_quorum_from_the_time_when_it_joins(tmp_path):
    async def until(addresses, condition):
        async with asyncio.timeout(HANG_SECONDS):
            while not condition(status := (await get(addresses, "/v1/federation")).json()):
                assert not any(learner.done() for learner in learners)
        return status

    def start(addresses, group):
        return asyncio.create_task(learn(addresses["grpc"], 0, site(0), tmp_path / group, group=group))

    async def stop(*tasks):
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    groups = [{"name": name, "external": True, "maxLearners": 1} for name in ("old", "new")]
    async with controller(tmp_path, federation(1, 100_000, learnerGroups=groups[:1])) as addresses:
        learners = [start(addresses, "old")]
        await until(addresses, lambda status: status["committedRounds"] > 0)
        await stop(*learners)

    async with controller(tmp_path, federation(2, 100_000, learnerGroups=groups)) as addresses:
        before = (await get(addresses, "/v1/federation")).json()["committedRounds"]
        learners = [start(addresses, "old")]
        await until(addresses, lambda status: status["committedRounds"] > before + 2)
        learners.append(start(addresses, "new"))
        await until(addresses, lambda status: len(status["learners"]) == 2 and all(column(status, "contributions")))
        await stop(learners.pop())
        await until(addresses, lambda status: status["awaited"] == ["new-0"])
        await stop(*learners)


@pytest.mark.slow
async def test_a_first_group_that_has_not_joined_still_counts_for_the_quorum(tmp_path):
    groups = [{"name": name, "external": True, "maxLearners": 1} for name in "abcd"]
    half = {"synchronous": {"quorumPercent": 50}}

    async def status_when(addresses, condition):
        async with asyncio.timeout(HANG_SECONDS):
            while not condition(status := (await get(addresses, "/v1/federation")).json()):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return status

    async with controller(tmp_path, federation(4, 100_000, learnerGroups=groups, protocol=half)) as addresses:
        learners = [asyncio.create_task(learn(addresses["grpc"], 0, site(0), tmp_path / g, group=g)) for g in "ab"]
        await status_when(addresses, lambda status: status["committedRounds"] > 0)
        learners[1].cancel()
        await status_when(addresses, lambda status: "b-0" in status["awaited"])
        learners[0].cancel()
        await asyncio.wait(learners)

    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history:
        sizes = history.execute("SELECT count(*) FROM participants WHERE standing = 'contributed' GROUP BY round")
        assert [size for (size,) in sizes][:-1].count(1) == 0, "only the round that was open may lack the lost site"


async def test_the_account_describes_the_best_version(tmp_path):
    # Each round adds 1 to the entry of its only participant.
    class FirstIsBest(Learner):
        def evaluate(self, weights):
            return Evaluation(1, {"distance": abs(float(weights["w"].sum()) - 1)})

    sites = [type("Site", (FirstIsBest, site(index, adds=True)), {}) for index in range(3)]
    document = federation(
        3,
        3,
        selection={"type": "RoundRobin", "roundRobin": {"learners": 1}},
        evaluation={"best": {"metric": "distance", "goal": "Minimise"}},
    )
    async with controller(tmp_path, document) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], index, sites[index], tmp_path) for index in range(3)))
        status = (await get(addresses, "/v1/federation")).json()
        model = safetensors.numpy.load((await get(addresses, "/v1/models/best")).content)["w"]

    assert column(status, "resultRounds") == column(status, "weightShare") == model.tolist()
    assert column(status, "contributions") == [1, 1, 1]
    missing = [f"site-{index}" for index in range(3) if not model[index]]
    assert status["trainedOn"] == {"examples": model @ EXAMPLES, "learners": 1, "members": 3, "missing": missing}
    assert account(await after_restart(tmp_path, document)) == account(status)


async def test_a_removed_learner_stays_in_the_account(tmp_path):
    await run(tmp_path, federation(3, 2), adds=True)
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")  # as if it was interrupted
    async with controller(tmp_path, federation(2, 3)) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], index, site(index, adds=True), tmp_path) for index in range(2)))
        status = (await get(addresses, "/v1/federation")).json()
    assert column(status, "contributions") == [3, 3, 2]
    assert status["trainedOn"] == {"examples": 1000, "learners": 3, "members": 3}
    assert "ExamplesLeftOut" not in [each["reason"] for each in status["warnings"]]


async def test_a_robust_rule_has_no_shares_of_the_weight(tmp_path):
    status, _ = await run(tmp_path, federation(3, 1, aggregation={"rule": "GeometricMedian"}))
    assert column(status, "weightShare") == [None] * 3
    assert column(status, "lastVersion") == [1] * 3


async def test_secret_participants_have_no_account(tmp_path):
    spec = {
        "privacy": {"differentialPrivacy": {"unit": "Learner", "epsilon": "50", "noiseMultiplier": "2"}},
        "selection": {"type": "Poisson", "poisson": {"probability": "0.9"}},
        "aggregation": {"weighting": "Participants"},
    }
    status, _ = await run(tmp_path, federation(3, 1, **spec))
    assert "trainedOn" not in status
    assert [column(status, field) for field in FIELDS[2:]] == [[None] * 3] * 3
