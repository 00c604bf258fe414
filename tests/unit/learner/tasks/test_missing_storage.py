"""A new learner whose pod has no volume stops before it sends an update, if its state cannot be computed again."""

from dataclasses import replace

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.user_code.loading import EntrypointError
from metisfl_learner.warnings.lost_state import StateWarnings
from metisfl_learner.warnings.pending_warnings import PendingWarnings


class Site(Learner):
    """Keeps its optimiser's moments, and from the round `state_from` on, also `context.state`. 0 is the constructor."""

    train_examples = test_examples = 1

    def __init__(self, context):
        super().__init__(context)
        self.moments = KeptArrays(context)
        self.keep_state(0)

    def keep_state(self, number):
        if number >= self.context.integer("state_from", 99):
            self.context.state["head"] = np.ones(1)

    def initial_weights(self):
        return {"w": np.zeros(1)}

    def train(self, weights, task):
        self.moments.save([np.ones(1)])
        self.keep_state(task.round)
        return TrainingResult({"w": weights["w"] + task.learning_rate * task.batch_size * task.epochs}, 1)

    def evaluate(self, weights):
        return Evaluation(1, {})


@pytest.fixture
def start(make_context, tmp_path):
    def start(*, has_volume=False, is_new=True, accept=(), **parameters):
        context = replace(
            make_context(**parameters),
            state_dir=tmp_path,
            state_warnings=StateWarnings(ends_with_pod=not has_volume, needs_storage=is_new),
            warnings=PendingWarnings(accept=frozenset(accept)),
        )
        return execution.prepare("mine:Site", Site, context)

    return start


def train(prepared, number, **fields):
    training = pb.Training(epochs=1, batch_size=1, learning_rate=0.1, seed=number)
    task = pb.Task(kind=pb.TASK_KIND_TRAIN, round=number, model_version=number - 1, training=training, **fields)
    local_steps(task, prepared).fit(execution.ReceivedModel(prepared.layout.allocate()), None)


def test_the_state_of_a_constructor_stops_it_before_any_task(start):
    with pytest.raises(EntrypointError, match=r"^StorageMissing: .* its context\.state .* `storage: \{\}`"):
        start(state_from="0")


def test_state_stops_the_first_training_that_leaves_it(start):
    with pytest.raises(LearnerError, match=r"^StorageMissing: .* its context\.state whenever"):
        train(start(state_from="1"), 1)


def test_the_local_baseline_stops_it_too(start):
    with pytest.raises(LearnerError, match=r"^StorageMissing: .* its local baseline whenever"):
        train(start(), 1, local_baseline=True)


@pytest.mark.parametrize(
    ("options", "warnings"),
    [
        ({}, ["LearnerStateAtRisk"]),
        ({"state_from": "2"}, ["LearnerStateAtRisk"]),
        ({"state_from": "0", "is_new": False}, ["LearnerStateAtRisk"]),
        ({"state_from": "0", "accept": ["StorageMissing"]}, ["LearnerStateAtRisk", "StorageMissing"]),
        ({"state_from": "0", "has_volume": True}, []),
    ],
    ids=["moments", "later state", "running", "accepted", "volume"],
)
def test_other_learners_continue(start, options, warnings):
    prepared = start(**options)
    train(prepared, 1)
    train(prepared, 2)
    assert list(prepared.context.warnings.messages) == warnings
