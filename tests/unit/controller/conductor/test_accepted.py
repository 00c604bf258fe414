"""The index of accepted results, against a search in a plain dictionary."""

import random

from metisfl_controller.conductor.versions.accepted import AcceptedResults
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport

LEARNERS = ("a-0", "a-1", "a-10")


def test_the_tasks_of_each_learner_follow_every_change() -> None:
    rng, accepted = random.Random(0), AcceptedResults()
    plain: dict[TaskId, TrainingReport] = {}
    for step in range(500):
        task = TaskId("f", 1, Kind.TRAIN, rng.randrange(4), rng.choice(LEARNERS), 1)
        choice = rng.random()
        for each in (accepted, plain):
            if choice < 0.6:
                each.update({task: TrainingReport(step)})
            elif choice < 0.97:
                each.pop(task, None)
            else:
                each.clear()
        assert list(accepted.items()) == list(plain.items())
        for learner in LEARNERS:
            assert accepted.tasks_of(learner) == tuple(task for task in plain if task.learner == learner)
