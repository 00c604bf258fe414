"""The learner classes for `with_metisfl`. As in a project of `metisfl new`, only the workers import them."""

from torch import nn

from benchmarks.experiments.simulators import work
from metisfl_learner import Evaluation, Learner, Reusable, TrainingResult
from metisfl_learner.adapters.torch import TorchLearner


class Client(TorchLearner, Reusable):
    def __init__(self, context):
        super().__init__(context, work.model())

    def load_client(self):
        self.set_examples(work.examples_of(self.context.partition.index), None)


class LargeClient(Learner, Reusable):
    """Like Flower's client, it keeps one model for each worker, and loads the weights of each task into it."""

    def __init__(self, context):
        super().__init__(context)
        self.model: nn.Module = work.model()

    def load_client(self):
        self.train_examples = work.EXAMPLES
        self.test_examples = 0

    def initial_weights(self):
        return {"w": self.model["w"].detach().numpy()}

    def train(self, weights, task):
        self.initial_weights()["w"][:] = weights["w"]
        work.train(self.model, self.context.partition.index)
        return TrainingResult(self.initial_weights(), examples=work.EXAMPLES)

    def evaluate(self, weights):
        return Evaluation(0, {})
