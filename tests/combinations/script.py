"""The suite's learner as a script, for rows with `script=yes`. It runs in the folder of its row."""

from pathlib import Path

import numpy as np

from metisfl import logs
from metisfl_learner import LearnerContext, TaskCancelled, TrainingTask, script
from metisfl_learner.learner import Progress
from tests.combinations.learner import CombinationLearner


class EpochProgress(Progress):
    def __init__(self, epoch: script.Epoch) -> None:
        super().__init__()
        self._epoch = epoch

    @property
    def cancelled(self) -> bool:
        return self._epoch.cancelled


def main() -> None:
    place = script.context()
    state_dir = Path(place.state_dir)
    context = LearnerContext(
        place.learner_id, "", {}, place.partition, state_dir, logs.logger(__name__), place.evaluator
    )
    learner = CombinationLearner(context)
    model = {**learner.initial_weights(), **learner.frozen_weights()}
    for array in learner.frozen_weights().values():
        array.flags.writeable = False
    for epoch in script.rounds(
        model,
        examples=learner.train_examples,
        test_examples=learner.test_examples,
        evaluate=lambda: learner.evaluate(model),
        batch_size=learner.train_examples or None,
    ):
        steps = epoch.steps
        task = TrainingTask(epoch.number, 1, 32, epoch.learning_rate, epoch.seed, steps, progress=EpochProgress(epoch))
        try:
            result = learner.train(model, task)
        except TaskCancelled:
            continue
        for name, array in result.weights.items():
            np.copyto(model[name], array)
        epoch.report(result.metrics, steps=result.batches)
