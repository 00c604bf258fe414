"""The learner of a federation that only collects statistics or runs analyses, and so needs no code of its own."""

from typing import TYPE_CHECKING, NoReturn

from metisfl_learner.learner import Learner, LearnerContext, ParameterError, TrainingTask, Weights
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_reader.options import FileOptions

if TYPE_CHECKING:
    from metisfl_learner.tables.analysed_rows import AnalysedRows


class StatisticsLearner(Learner):
    """The learner for `table.statistics: Only` and `spec.analyses`.

    It has no model, and contributes all rows of the file that the parameter `data` names.
    """

    framework = "pandas"

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        if context.tables.analyses:
            # The session answers the analyses with these rows. No learner is needed for that.
            rows = analysed_rows(context)
            raise StatisticsNeeded(rows, rows.used_rows)
        table = context.table(_file(context), held_out=0)
        self.train_examples = len(table.train.x)
        self.test_examples = 0

    def initial_weights(self) -> NoReturn:
        raise ParameterError("the table is valid, but StatisticsLearner has no model; it needs table.statistics: Only")

    def train(self, weights: Weights, task: TrainingTask) -> NoReturn:
        self.initial_weights()

    def evaluate(self, weights: Weights) -> NoReturn:
        self.initial_weights()


def analysed_rows(context: LearnerContext) -> AnalysedRows:
    """Return the rows of the file that the parameter `data` names. Raises as `TableAccess.analysed_rows` does."""
    options = FileOptions().overridden_by(context.parameters)
    return context.tables.analysed_rows(_file(context), options, context.logger, context.warn_or_stop)


def _file(context: LearnerContext) -> str:
    if "data" not in context.parameters:
        raise ParameterError("parameter data is not set; it must be the path of this site's table")
    return context.parameters["data"]
