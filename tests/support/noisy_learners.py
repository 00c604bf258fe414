"""A federation with differential privacy whose learners run in this process."""

import asyncio

import numpy as np

from metisfl_learner import Capability, Evaluation, Learner, TrainingResult
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, learn

SIZE = 4000


def private(**settings):
    return {"training": {"batchSize": 10}, "privacy": {"differentialPrivacy": {"epsilon": "3", **settings}}}


class Noisy(Learner):
    """All gradients are zero, so a model is the sum of the noise."""

    supports = (Capability.PRIVATE_TRAINING,)
    train_examples, test_examples = 40, 10

    def initial_weights(self):
        return {"w": np.zeros(SIZE, np.float32)}

    def train(self, weights, task):
        self.w = weights["w"] + sum(task.privacy.noise(SIZE) for _ in task.batches(40)).astype(np.float32)
        self.initial_weights = lambda: {"w": self.w}
        return TrainingResult({"w": self.w}, 7, metrics={"secret": 1.0})

    def evaluate(self, weights):
        return Evaluation(10, {"deviation": float(weights["w"].std())})


async def run(folder, document, learners=(Noisy,), states=None):
    """The answers of the REST API at the end."""
    async with controller(folder, document) as addresses, plain_client(trust_env=False) as http:
        await asyncio.gather(*(learn(addresses["grpc"], i, kind, states or folder) for i, kind in enumerate(learners)))
        paths = ("v1/federation", "v1/rounds", "metrics")
        status, rounds, metrics = [await http.get(f"http://{addresses['http']}/{path}") for path in paths]
        return status.json(), rounds.json(), metrics.text
