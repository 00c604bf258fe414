"""The learner of `metisfl run` and `metisfl simulate`. It trains with TorchLearner's own loop."""

from __future__ import annotations

from torch.utils.data import DataLoader, TensorDataset

from benchmarks.compare.training import work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.models import PROBLEMS
from metisfl_learner import LearnerContext, Reusable
from metisfl_learner.adapters.torch import TorchLearner

MODEL = Case.given().model
PROBLEM = PROBLEMS[MODEL]


class Site(TorchLearner, Reusable):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context, work.initial_model(MODEL), loss=PROBLEM.loss)

    def load_client(self) -> None:
        train, test = work.examples_of(MODEL, self.context.partition.index)
        if PROBLEM.train_examples > PROBLEM.batch_size:
            # TorchLearner would shuffle tensors, and so train on other batches than the other systems.
            self.set_examples(DataLoader(TensorDataset(*train), PROBLEM.batch_size), test)
        else:
            self.set_examples(train, test)
