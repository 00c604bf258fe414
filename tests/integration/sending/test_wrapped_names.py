"""Learners and stored models whose names differ by the prefixes of torch.compile and DataParallel."""

import asyncio
import sqlite3
from contextlib import closing

import numpy as np
import pytest
import safetensors.numpy

from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.in_process import controller, federation, learn


def adding(prefix, step, told=None):
    """Like a learner of an earlier release, it accepts no other names than its own."""

    class Adding(Learner):
        train_examples = test_examples = 10

        def initial_weights(self):
            if told is not None:
                told.append(self.context.wrapped_name)
            return {f"{prefix}fc.weight": np.zeros(3, np.float32), f"{prefix}fc.bias": np.ones(1, np.float32)}

        def train(self, weights, task):
            return TrainingResult({name: weights[name] + step for name in self.initial_weights()}, 10)

        def evaluate(self, weights):
            return Evaluation(10, {})

    return Adding


async def run(folder, document, *classes):
    async with controller(folder, document) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], index, each, folder) for index, each in enumerate(classes)))
    newest = max((folder / "state" / "models").glob("v??????.*"))
    return {name: array.tolist() for name, array in safetensors.numpy.load_file(newest).items()}


@pytest.mark.parametrize(("first", "second"), [("", "_orig_mod."), ("module._orig_mod.", "")])
async def test_learners_with_and_without_prefixes_train_together(tmp_path, first, second):
    model = await run(tmp_path, federation(2, 3), adding(first, 1), adding(second, 3))
    assert model == {f"{first}fc.weight": [6, 6, 6], f"{first}fc.bias": [7]}


async def test_an_initial_model_may_have_prefixes(tmp_path):
    file = tmp_path / "start.safetensors"
    safetensors.numpy.save_file({"module.fc.weight": np.ones(3, "f4"), "module.fc.bias": np.zeros(1, "f4")}, file)
    document = federation(1, 1, initialModel={"from": "File", "file": str(file)})
    assert await run(tmp_path, document, adding("", 1)) == {"fc.weight": [2, 2, 2], "fc.bias": [1]}


async def test_a_stored_run_continues_and_tells_learners_of_its_prefix(tmp_path):
    await run(tmp_path, federation(1, 1), adding("_orig_mod.", 1))
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")
    told = []
    model = await run(tmp_path, federation(1, 2), adding("", 1, told))
    assert (model["_orig_mod.fc.bias"], told[0]) == ([3], "_orig_mod.fc.weight")
