"""The learner of a federation that only collects statistics or runs analyses, and so needs no code of its own."""

from __future__ import annotations

from typing import NoReturn

from metisfl_learner.learner import Learner, LearnerContext, ParameterError, TrainingTask, Weights
from metisfl_learner.tables.access import stopping_at_faults
from metisfl_reader.options import FileOptions


class StatisticsLearner(Learner):
    """The learner for `table.statistics: Only` and `spec.analyses`.

    It has no model, and contributes all rows of the file that the parameter `data` names.
    """

    framework = "pandas"

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        if "data" not in context.parameters:
            raise ParameterError("parameter data is not set; it must be the path of this site's table")
        if context.tables.analyses:
            options = FileOptions().overridden_by(context.parameters)
            warn = stopping_at_faults(context.warn, context.stop_unless_accepted)
            context.tables.read_for_analyses(context.parameters["data"], options, context.logger, warn)
        table = context.table(context.parameters["data"], held_out=0)
        self.train_examples = len(table.train.x)
        self.test_examples = 0

    def initial_weights(self) -> NoReturn:
        raise ParameterError("the table is valid, but StatisticsLearner has no model; it needs table.statistics: Only")

    def train(self, weights: Weights, task: TrainingTask) -> NoReturn:
        self.initial_weights()

    def evaluate(self, weights: Weights) -> NoReturn:
        self.initial_weights()
