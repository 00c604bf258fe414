"""The requests that an aggregator makes of its parent's tasks."""

from dataclasses import replace

import numpy as np
import pytest

from metisfl_learner import TrainingTask
from metisfl_learner.aggregator.requests import evaluation_request, training_request

WEIGHTS = {"w": np.ones(3), "count": np.array(1), "empty": np.zeros((0, 2))}


def task():
    return TrainingTask(round=1, epochs=1, batch_size=8, learning_rate=0.1, seed=1)


@pytest.mark.parametrize("change", [{"seed": 2}, {"round": 2}, {"learning_rate": 0.2}, {"steps": 3}], ids=str)
def test_only_the_same_training_has_the_same_id(change):
    first = training_request("uid", WEIGHTS, task(), 0.0, evaluate=True)
    assert training_request("uid", WEIGHTS, task(), 5.0, evaluate=False).id == first.id
    assert training_request("uid", WEIGHTS, replace(task(), **change), 0.0, evaluate=True).id != first.id


@pytest.mark.parametrize(("left", "seconds"), [(6000, 5400), (20, 16), (4, 2), (-9, 0.5)])
def test_a_group_closes_before_its_parent_and_gives_up_after_it(left, seconds):
    training = task()
    training.progress.deadline = 100.0 + left
    request = training_request("uid", WEIGHTS, training, 100.0, evaluate=True)
    assert request.deadline_seconds == evaluation_request(WEIGHTS, 100.0 + left, 100.0).deadline_seconds == seconds
    assert request.deadline_seconds + request.overtime_seconds > 3 * left
