"""Federations with masked metrics in this process, whose true losses are known."""

import asyncio
import sqlite3
from contextlib import closing

import numpy as np
from sklearn.metrics import log_loss

from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.pooling import PooledMetrics
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.site_policies import policy

MASKED = {"secureAggregation": {"metrics": "Masked"}}
ALLOWING = {"metrics": [], "maskedMetrics": ["loss", "auc"]}
BY_LOSS = {"metric": "loss", "goal": "Minimise"}


def held_out(*sites):
    x = np.concatenate([np.random.default_rng(site).normal(size=(40 + 10 * site, 2)) for site in sites])
    return x[:, 0], (x.sum(axis=1) > 0).astype(int)


def loss(version, *sites):
    x, y = held_out(*sites)
    return log_loss(y, 1 / (1 + np.exp(-x * version / 2)))


class Steepening(Learner):
    """Each round makes a logistic curve steeper, so that the loss falls and then rises."""

    train_examples = 10

    def __init__(self, context):
        super().__init__(context)
        self.site = context.partition.index
        self.x, self.y = held_out(self.site)
        self.test_examples = len(self.y)

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 0.5}, 10, batches=1, metrics={"loss": 0.25})

    def evaluate(self, weights):
        logits = self.x * weights["w"][0]
        pooled = PooledMetrics(["auc"])
        pooled.add_logits(self.y, logits)
        mean_loss = float(np.mean(np.logaddexp(0, logits) - self.y * logits))
        return Evaluation(len(self.y), {"loss": mean_loss, "secret": 1.0}, sums=pooled.sums)


async def run(folder, policies, learner=Steepening, rounds=8, keys=None, **spec):
    """Return the final status, and the stored metrics by name and version."""
    async with controller(folder, federation(len(policies), rounds, **{"privacy": MASKED, **spec})) as addresses:
        async with asyncio.TaskGroup() as group:
            for site, fields in enumerate(policies):
                gate = policy(folder / str(site), **fields)
                group.create_task(
                    learn(addresses["grpc"], site, learner, folder, gate=gate, identities=keys and keys[site])
                )
        async with plain_client(trust_env=False) as client:
            status = (await client.get(f"http://{addresses['http']}/v1/federation")).json()
    metrics = {}
    with closing(sqlite3.connect(folder / "state" / "history.sqlite")) as history:
        for name, version, value in history.execute("SELECT name, version, value FROM evaluations"):
            metrics.setdefault(name, {})[version] = value
        for table in ("learner_evaluations", "participants"):
            assert {row[0] for row in history.execute(f"SELECT metrics FROM {table}")} <= {"{}"}
    return status, metrics


def warnings_of(status):
    return {(warning["reason"], warning.get("learner") or ""): warning["message"] for warning in status["warnings"]}
