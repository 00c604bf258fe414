"""Learners with other columns, classes or vocabularies are refused. Controllers and sessions are real."""

import asyncio
import hashlib
import threading

import pytest

from metisfl import read_model
from metisfl.archive.reading import unpack
from metisfl.wire.input_names import InputNames
from metisfl_learner.exits import FatalError
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.steppers import Pretrained, Stepper, never_finish, running
from tests.support.waiting import HANG_SECONDS, until

NAMES = {"columns": ["age", "weight"], "vocabulary": ["a", "b"]}
REORDERED = {"columns": ["weight", "age"]}
DIFFERENCE = "columns: another order, with 'weight' at index 0 instead of 'age'"


def named(names, base=Stepper, **attributes):
    return type("Named", (base,), {"input_names": names, **attributes})


def client(address):
    return plain_client(base_url=f"http://{address['http']}", trust_env=False, timeout=HANG_SECONDS)


async def published(api, file):
    response = await api.get("/v1/models/latest")
    file.write_bytes(response.content)
    assert (await api.get("/v1/models")).json()[-1]["sha256"] == hashlib.sha256(response.content).hexdigest()
    return read_model(file)


async def run(folder, kinds, **spec):
    """How each learner ended, the federation's status, and the published model if there is one."""
    async with controller(folder, federation(len(kinds), 2, **spec)) as address, client(address) as api:
        sessions = (learn(address["grpc"], ordinal, kind, folder) for ordinal, kind in enumerate(kinds))
        ends = await asyncio.gather(*sessions, return_exceptions=True)
        status = (await api.get("/v1/federation")).json()
        return ends, status, await published(api, folder / "model") if status["state"] == "Complete" else None


@pytest.mark.parametrize("base", [Stepper, Pretrained])
@pytest.mark.parametrize("first", [NAMES, {}], ids=["names in version 0", "an older learner makes version 0"])
async def test_the_first_learner_with_names_sets_them(tmp_path, first, base):
    kinds = [named(first, base), named(NAMES, base), named(REORDERED, base, step=100), base]
    ends, status, model = await run(tmp_path, kinds, protocol={"synchronous": {"quorumPercent": 75}})
    assert [end is None for end in ends] == [True, True, False, True]
    assert DIFFERENCE in str(ends[2])
    unchecked = ["site-3"] if first else ["site-0", "site-3"]
    compared = {each["kind"]: (each["count"], each["unchecked"]) for each in status["comparedNames"]}
    assert compared == {kind: (len(names), unchecked) for kind, names in NAMES.items()}
    assert (model["w"][0], model.input_names) == (2, InputNames.of(NAMES))


@pytest.mark.parametrize("base", [Stepper, Pretrained])
@pytest.mark.parametrize("from_archive", [False, True], ids=["restart", "archive"])
async def test_names_outlast_the_learners_that_declared_them(tmp_path, base, from_archive):
    reached = threading.Event()

    def hold(self, task):
        if task.round == 2:
            reached.set()
            never_finish(self, task)

    first = tmp_path / "first"
    async with controller(first, federation(1, 2)) as address, client(address) as api:
        session = asyncio.create_task(learn(address["grpc"], 0, named(NAMES, base, before_training=hold), first))
        await until(reached.is_set)
        (tmp_path / "archive").write_bytes((await api.get("/v1/archive")).raise_for_status().content)
        session.cancel()
    folder = tmp_path / "second" if from_archive else first
    if from_archive:
        with (tmp_path / "archive").open("rb") as file:
            unpack(file, folder / "state")
    async with controller(folder, federation(1, 2)) as address, client(address) as api:
        with pytest.raises(FatalError, match=DIFFERENCE):
            await learn(address["grpc"], 0, named(REORDERED, base), folder)
        await learn(address["grpc"], 0, base, folder)
        model = await published(api, folder / "model")
    assert (model["w"][0], model.input_names) == (2, InputNames.of(NAMES))


async def test_a_given_model_brings_its_names(tmp_path):
    await run(tmp_path, [named(NAMES)])
    given = {"from": "File", "file": str(tmp_path / "model")}
    _, status, _ = await run(tmp_path / "other", [named(REORDERED)], initialModel=given)
    assert status["state"] == "Failed"
    assert DIFFERENCE in status["message"]
    *_, model = await run(tmp_path / "older", [Stepper], initialModel=given)
    assert (model["w"][0], model.input_names) == (4, InputNames.of(NAMES))


async def test_an_evaluator_sets_no_names_and_is_refused_when_a_learner_does(tmp_path):
    evaluated = threading.Event()

    def evaluate(self, weights):
        evaluated.set()
        return Stepper.evaluate(self, weights)

    groups = [{"name": "site", "replicas": 1}, {"name": "judge", "replicas": 1, "role": "Evaluator"}]
    async with controller(tmp_path, federation(1, 1, learnerGroups=groups)) as address:
        older = asyncio.create_task(learn(address["grpc"], 0, named({}, before_training=never_finish), tmp_path))
        judge = asyncio.create_task(
            learn(address["grpc"], 0, named(REORDERED, evaluate=evaluate), tmp_path / "judge", group="judge")
        )
        await until(evaluated.is_set)
        older.cancel()
        upgraded = asyncio.create_task(learn(address["grpc"], 0, named(NAMES), tmp_path))
        with pytest.raises(FatalError, match=DIFFERENCE):
            await judge
        upgraded.cancel()


async def test_an_aggregator_declares_the_names_of_its_group(tmp_path):
    async with running(tmp_path, [Stepper, named(NAMES)]) as (root, _, tasks):
        await asyncio.gather(*tasks)
        assert (await published(root, tmp_path / "model")).input_names == InputNames.of(NAMES)
