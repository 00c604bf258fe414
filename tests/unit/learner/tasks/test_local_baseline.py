"""A model that is trained on one learner's data alone, beside the federation's."""

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, LearnerContext, TaskCancelled, TrainingResult
from metisfl_learner.examples.digits import DigitsLearner
from metisfl_learner.learner import Progress, TrainingTask
from metisfl_learner.tasks.execution import prepare, train_baseline
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.updates.results import ReceivedModel

Context = Callable[..., LearnerContext]
ROUNDS = 3


def task(number: int, kind: pb.TaskKind.ValueType = pb.TASK_KIND_TRAIN) -> pb.Task:
    """Of round `number`, which starts from the version before it."""
    training = pb.Training(epochs=1, batch_size=32, learning_rate=0.1, seed=number, proximal_mu=0.5)
    return pb.Task(
        task_id=f"t{number}", kind=kind, round=number, model_version=number - 1, training=training, local_baseline=True
    )


def test_it_is_the_model_that_the_learner_makes_alone(make_context: Context) -> None:
    """The federation's versions are noise here: only the first may matter."""
    context = make_context(1, 4, alpha="0.1")
    prepared = prepare("digits:DigitsLearner", DigitsLearner, context)
    alone = DigitsLearner(context)
    rng = np.random.default_rng(0)
    weights = {name: rng.normal(0, 0.1, array.shape).astype("f4") for name, array in alone.initial_weights().items()}
    received = prepared.description.layout.pack(weights)
    assert not local_steps(task(1), prepared).evaluate(received).local_baseline, "it knows nothing yet"
    for number in range(1, ROUNDS + 1):
        train_baseline(prepared, task(number), ReceivedModel(received), Progress())
        received = prepared.description.layout.pack({name: np.zeros_like(array) for name, array in weights.items()})
        weights = alone.train(weights, TrainingTask(number, 1, 32, 0.1, seed=number)).weights
    found = local_steps(task(ROUNDS + 1, pb.TASK_KIND_EVALUATE), prepared).evaluate(received).local_baseline
    assert {metric.name: metric.value for metric in found} == alone.evaluate(weights).metrics


class Counting(Learner):
    """Its model is the number of its trainings, which its own weights start at 100."""

    train_examples = test_examples = 1

    def initial_weights(self) -> Any:
        return {"w": np.full(1, 100.0)}

    def train(self, weights: Any, task: Any) -> TrainingResult:
        if task.round == 13:
            raise ValueError("a bad day")
        task.report(0.5)
        return TrainingResult({"w": weights["w"] + 1}, examples=1)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(1, {"count": float(weights["w"][0])})


def count_after(context: LearnerContext, *rounds: int) -> float:
    """Of a new process, which trains in these rounds; the federation's model is 0."""
    prepared = prepare("mine:Counting", Counting, context)
    received = prepared.description.layout.pack({"w": np.zeros(1)})
    for number in rounds:
        train_baseline(prepared, task(number), ReceivedModel(received), Progress())
    (metric,) = local_steps(task(99), prepared).evaluate(received).local_baseline
    return metric.value


def test_a_learner_that_joins_later_starts_from_its_own_weights(make_context: Context) -> None:
    assert count_after(make_context(), 1, 2) == 2
    assert count_after(make_context(), 5, 6) == 102


def test_it_goes_on_after_a_restart(make_context: Context, tmp_path: Path) -> None:
    context = dataclasses.replace(make_context(), state_dir=tmp_path)
    assert count_after(context, 1, 2) == 2
    assert count_after(context, 3) == 3
    assert count_after(dataclasses.replace(context, federation_uid="another"), 1) == 1


def test_what_goes_wrong_costs_its_round_alone(make_context: Context, caplog: pytest.LogCaptureFixture) -> None:
    context = make_context()
    assert count_after(context, 1, 13, 14) == 2
    assert context.warnings.messages == {"LocalBaselineFailed": "the local baseline was not trained in round 13"}
    assert "ValueError: a bad day" in caplog.text


def test_a_cancelled_task_ends(make_context: Context) -> None:
    prepared = prepare("mine:Counting", Counting, make_context())
    progress = Progress()
    progress.cancel()
    with pytest.raises(TaskCancelled):
        train_baseline(prepared, task(1), ReceivedModel(prepared.description.layout.pack({"w": np.zeros(1)})), progress)


def test_a_baseline_that_cannot_be_evaluated_leaves_the_federations_metrics(
    make_context: Context, caplog: pytest.LogCaptureFixture
) -> None:
    class Failing(Counting):
        def evaluate(self, weights: Any) -> Evaluation:
            if weights["w"][0]:
                raise ValueError("the row of Ann Lee")
            return super().evaluate(weights)

    prepared = prepare("mine:Failing", Failing, context := make_context())
    received = prepared.description.layout.pack({"w": np.zeros(1)})
    train_baseline(prepared, task(1), ReceivedModel(received), Progress())
    evaluation = local_steps(task(2), prepared).evaluate(received)
    assert {metric.name: metric.value for metric in evaluation.metrics} == {"count": 0}
    assert not evaluation.local_baseline
    assert context.warnings.messages == {"LocalBaselineFailed": "the local baseline was not evaluated"}
    assert "Ann Lee" in caplog.text
