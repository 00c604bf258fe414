"""A federation of one learner in this process. With one learner, each model version is that learner's update."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from metisfl import logs
from metisfl.wire.tensor_files import content
from metisfl_learner import Evaluation, Learner, LearnerContext, PartitionPlace, TrainingTask, Weights
from tests.support.faults import accepting

ROUNDS, EPOCHS, BATCH_SIZE, LEARNING_RATE = 3, 2, 8, 0.05
EXPLICIT = ("epochs", "learning_rate")
"""The settings that count as chosen even where they have their default values."""


def tasks() -> list[TrainingTask]:
    return [
        TrainingTask(number, EPOCHS, BATCH_SIZE, LEARNING_RATE, seed=number, explicit_settings=EXPLICIT)
        for number in range(1, ROUNDS + 1)
    ]


def context(state_dir: Path | None = None) -> LearnerContext:
    return LearnerContext(
        "site-0", "test", {}, PartitionPlace(0, 1), state_dir, logs.logger("test"), False, "uid", fixed_seeds=True
    )


@dataclass(frozen=True)
class Run:
    initial: Weights
    final: Weights
    evaluation: Evaluation
    """Of the final model."""
    model_file: Path


def federate(
    create: Callable[[LearnerContext], Learner],
    folder: Path,
    *,
    restarts: bool = False,
    rounds: Sequence[TrainingTask] = (),
) -> Run:
    """Call a learner's methods in the order in which its process does. With `restarts`, a new learner with the same
    state directory takes over after each round. `rounds`: other tasks than `tasks()`."""

    def start() -> tuple[Learner, Weights]:
        # Some frameworks have a learning rate of their own, whatever the tasks say.
        learner = create(accepting(context(folder / "state"), "SettingOverridden"))
        weights = received(learner.initial_weights())
        learner.check_one_batch()
        return learner, weights

    learner, initial = start()
    frozen, weights = received(learner.frozen_weights()), initial
    for task in rounds or tasks():
        learner.evaluate_before_training(weights, task)
        weights = received(learner.train(weights, task).weights)
        if restarts:
            learner, _ = start()
    model_file = folder / "model.safetensors"
    model_file.write_bytes(b"".join(content({**weights, **frozen}, {})))
    return Run(initial, weights, learner.evaluate(weights), model_file)


def received(weights: Weights) -> Weights:
    """Read-only copies, like those of a download."""
    copies = {name: np.asarray(array).copy() for name, array in weights.items()}
    for array in copies.values():
        array.flags.writeable = False
    return copies
