"""Sites with tables, and federations that collect their statistics in this process."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

from metisfl_controller.rounds.plan import Plan
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.pooling import PooledMetrics
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn

COLUMNS = [{"name": "age"}, {"name": "dose"}, {"name": "ill", "type": "Category", "values": ["0", "1"]}]
TABLE = {"columns": COLUMNS, "target": "ill"}
ONLY = {**TABLE, "statistics": "Only"}
MASKS = {"privacy": {"secureAggregation": {}}}


def frame(site, rows=None):
    """Ages differ much between the sites."""
    chance, rows = np.random.default_rng(site), rows or 400 + 100 * site
    age, dose = chance.normal(25 + 20 * site, 6, rows), chance.lognormal(size=rows)
    ill = chance.random(rows) < 1 / (1 + np.exp(-(age - 45) / 8 - dose + 1.5))
    return pd.DataFrame({"ill": ill.astype(int), "dose": np.where(chance.random(rows) < 0.1, np.nan, dose), "age": age})


def site(number):
    class Site(Learner):
        """Logistic regression with one step on all rows, so that FedAvg equals central training."""

        def __init__(self, context):
            super().__init__(context)
            self.x, self.y = context.table(frame(number), held_out=0).train
            self.train_examples = self.test_examples = len(self.y)

        def initial_weights(self):
            return {"w": np.zeros(2)}

        def train(self, weights, task):
            return TrainingResult({"w": step(weights["w"], self.x, self.y)}, len(self.y))

        def evaluate(self, weights):
            pooled = PooledMetrics(self.context.parameters.get("pooled", "").split())
            pooled.add_logits(self.y, self.x @ weights["w"])
            return Evaluation(len(self.y), {"age": self.x[:, 0].mean(dtype=np.float64)}, sums=pooled.sums)

    return Site


def step(w, x, y):
    return w - x.T @ (1 / (1 + np.exp(-x @ w)) - y) / len(y)


@asynccontextmanager
async def federation_of(folder, learners, table=ONLY, **spec):
    """Yields a function that starts a site, and one that reads a document. Leaving the block stops the sites."""
    tasks = []
    async with (
        controller(folder, federation(learners, 2, table=table, **spec)) as address,
        plain_client(base_url=f"http://{address['http']}/v1", trust_env=False) as api,
    ):

        def start(number, kind=None, **options):
            tasks.append(asyncio.create_task(learn(address["grpc"], number, kind or site(number), folder, **options)))
            return tasks[-1]

        async def get(path):
            return (await api.get(path)).json()

        try:
            yield start, get
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture(autouse=True)
def short_grace(monkeypatch, without_pauses):
    of = Plan.of
    monkeypatch.setattr(Plan, "of", lambda *arguments: replace(of(*arguments), gather_grace=0.5))
