"""An asynchronous run keeps the defaults of the release with which it began."""

import sqlite3
from contextlib import closing

import numpy as np
import pytest
import safetensors.numpy

from metisfl.federation.earlier_defaults import with_earlier_defaults
from metisfl.spec import parse_federation
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn


class Site(Learner):
    train_examples = test_examples = 1

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, self.train_examples)

    def evaluate(self, weights):
        return Evaluation(1, {"w": float(weights["w"][0])})


def asynchronous(rounds, **settings):
    member = {"asynchronous": settings} if settings else {}
    return federation(1, rounds, protocol={"type": "Asynchronous", **member})


async def continued(folder, document, *, by_earlier_release=False):
    """The model after this controller has continued the run in the folder."""
    async with controller(folder, document) as addresses:
        await learn(addresses["grpc"], 0, Site, folder)
        model = await get(addresses, "/v1/models/latest")
    with closing(sqlite3.connect(folder / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', completed_at = NULL, published_version = NULL")
        if by_earlier_release:
            history.execute("DELETE FROM fixed_fields WHERE path = 'protocol.asynchronous.defaults'")
    return safetensors.numpy.load(model.content)["w"][0]


async def test_a_run_of_an_earlier_release_keeps_its_formula_at_every_start(tmp_path):
    assert await continued(tmp_path, asynchronous(1), by_earlier_release=True) == 1
    assert await continued(tmp_path, asynchronous(2)) == pytest.approx(1.6)
    assert await continued(tmp_path, asynchronous(3)) == pytest.approx(2.2)


async def test_a_new_run_keeps_balanced_steps_until_its_spec_sets_mixing(tmp_path):
    assert await continued(tmp_path, asynchronous(1)) == 1
    assert await continued(tmp_path, asynchronous(2)) == 2
    assert await continued(tmp_path, asynchronous(3, mixing="0.5")) == 2.5


@pytest.mark.parametrize(
    ("settings", "expected"),
    [({}, ("0.6", 20)), ({"bufferSize": 4, "mixing": "1"}, ("1", 20)), ({"maxStaleness": 0}, ("0.6", 0))],
)
def test_the_earlier_defaults_only_fill_fields_that_are_not_set(settings, expected):
    found = with_earlier_defaults(parse_federation(asynchronous(1, **settings))).spec.protocol.asynchronous
    assert (found.mixing, found.max_staleness) == expected


def test_a_spec_that_spells_out_the_earlier_defaults_keeps_its_formula():
    stored = asynchronous(1, bufferSize=1, mixing="0.6", maxStaleness=20, roundDeadlineSeconds=600)
    assert not parse_federation(stored).spec.balances_steps
