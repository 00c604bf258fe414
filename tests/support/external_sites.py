"""Studies of a classifier at external sites, with a real controller and real sessions in this process."""

import numpy as np

from metisfl.sites.settings import SiteSettings
from metisfl_learner import Evaluation, TrainingResult
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from tests.support.controller_rest import plain_client
from tests.support.in_process import federation, learn
from tests.support.masked_runs import BY_LOSS, Steepening, held_out

MASKS = {"secureAggregation": {"type": "Masks"}}
PLAIN = {"secureAggregation": {"type": "None"}}
SITE, OWN = {"is_external": True, "allows_plain_updates": True}, {}
ALLOWING = SITE | {"allows_metric_details": True}
ROUNDS = 6


def logits(version, *sites):
    """The sites' scores are shifted apart, so that the pooled AUC is not the mean of theirs."""
    return np.concatenate([held_out(site)[0] * version / 2 + (site - 1) * version**2 / 12 for site in sites])


class Classifier(Steepening):
    train_examples = 20

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 0.5}, 20, batches=1, metrics={"loss": 0.25, "recall": 0.5})

    def evaluate(self, weights):
        scores = logits(round(2 * float(weights["w"][0])), self.site)
        pooled = PooledMetrics(["auc", "recall", "f1", "confusion_matrix", "rmse", "r2"])
        pooled.add_logits(self.y, scores)
        pooled.add_decisions(self.y, scores > 0)
        pooled.add_values(self.y, scores)
        loss = float(np.mean(np.logaddexp(0, scores) - self.y * scores))
        return Evaluation(len(self.y), {"loss": loss}, sums=pooled.sums)


async def status_of(addresses):
    async with plain_client(trust_env=False) as client:
        return (await client.get(f"http://{addresses['http']}/v1/federation")).json()


def join(addresses, folder, site, options, learner=Classifier, safeguards=None, **keywords):
    state = folder / str(site)
    return learn(
        addresses["grpc"],
        site,
        learner,
        folder,
        gate=Gate(SiteSettings(**options), Ledger(state), safeguards=safeguards, state_dir=state),
        **keywords,
    )


def study(learners, rounds=ROUNDS, **spec):
    return federation(learners, rounds, **{"privacy": MASKS, "evaluation": {"best": BY_LOSS}, **spec})


def values(measured):
    return {metric["name"]: metric["value"] for metric in measured["metrics"]}
