"""The learner of `metisfl run`. It trains with TorchLearner's own loop."""

from benchmarks.large import work
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner


class Site(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        train = work.examples_of(context.partition.index)
        if work.JOB.adamw:
            super().__init__(context, work.Model(), train, optimizer=work.adamw, keep_optimizer=True)
        else:
            super().__init__(context, work.Model(), train)
