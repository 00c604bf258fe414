"""A client of Flower that trains like one site of the plain loop."""

import numpy as np
from flwr.client import NumPyClient

from metisfl_learner.adapters.flower import FlowerLearner
from tests.outcomes import plain
from tests.outcomes.problems import BATCH_SIZE, site_of


class Client(NumPyClient):
    def __init__(self, problem, train, test):
        self.problem, self.train, self.test = problem, train, test
        self.random = np.random.default_rng(0)

    def fit(self, parameters, config):
        assert config.get("batch_size", BATCH_SIZE) == BATCH_SIZE
        optimizer = plain.optimizer_of(self.problem, config.get("lr"))
        trained = plain.train_epoch(self.named(parameters), self.train, optimizer, self.random)
        return list(trained.values()), len(self.train[1]), {}

    def evaluate(self, parameters, config):
        return plain.loss(self.named(parameters), *self.test), len(self.test[1]), {}

    def named(self, parameters):
        return dict(zip(plain.initial_weights(self.problem), parameters, strict=True))


class Site(FlowerLearner):
    def __init__(self, context):
        client = Client(*site_of(context))
        super().__init__(context, client, plain.initial_weights(client.problem))
