"""Learners that move the model by a fixed step, and federations of them in this process."""

import asyncio
from contextlib import asynccontextmanager

import numpy as np

from metisfl.federation.groups import derive_group
from metisfl.federation.inheritance import inherited_settings
from metisfl.spec import LearnerGroup, parse_federation
from metisfl.spec.aggregators import ParentSpec
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.aggregator import Aggregator
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.waiting import HANG_SECONDS, eventually


class Stepper(Learner):
    """Adds `step` in each round."""

    train_examples = test_examples = 10
    step, auc, dtype = 1, 0.5, np.float32

    def initial_weights(self):
        return {"w": np.zeros(4, self.dtype)}

    def before_training(self, task):
        pass

    def train(self, weights, task):
        self.before_training(task)
        trained = {name: (array + self.step).astype(self.dtype) for name, array in weights.items()}
        return TrainingResult(trained, self.train_examples, metrics={"auc": self.auc})

    def evaluate(self, weights):
        return Evaluation(self.test_examples, {"w": float(weights["w"][0]), "auc": self.auc})


def stepper(**attributes):
    return type("Stepper", (Stepper,), attributes)


def never_finish(_, task):
    eventually(lambda: task.cancelled, "the task is cancelled")
    task.report(0)


@asynccontextmanager
async def running(folder, members, direct=Stepper, rounds=2, root="root", **spec):
    """Yields clients of both controllers, and the tasks of all learners. Leaving the block stops everything."""
    document = federation(2, rounds, **spec)
    settings = {**inherited_settings(parse_federation(document).spec, at_site=False), "security.tls.mode": "Disabled"}
    learners = [LearnerGroup(name="site", replicas=len(members))]
    group = derive_group("group", ParentSpec(federation="test", group="site"), settings, learners, {})
    (folder / "token").write_text("unused")

    class Here(Aggregator):
        def _controller_files(self):
            return folder / "group" / "endpoints.json", folder / "token"

    async with (
        controller(folder / root, document) as above,
        controller(folder / "group", group.model_dump(mode="json", by_alias=True, exclude_none=True)) as below,
        plain_client(base_url=f"http://{above['http']}", trust_env=False, timeout=HANG_SECONDS) as root_api,
        plain_client(base_url=f"http://{below['http']}", trust_env=False, timeout=HANG_SECONDS) as group_api,
        asyncio.TaskGroup() as sessions,
    ):
        tasks = [
            sessions.create_task(learn(address["grpc"], ordinal, kind, folder / name, framework=kind.framework))
            for address, name, kinds in ((above, "sites", [Here, direct]), (below, "members", members))
            for ordinal, kind in enumerate(kinds)
        ]
        yield root_api, group_api, tasks
        for task in tasks:
            task.cancel()


class Pretrained(Stepper):
    """Its step is the value of its frozen tensor."""

    def frozen_weights(self):
        return {"base": np.full(4, self.step, np.float32)}

    def load_frozen_weights(self, weights):
        self.step = float(weights["base"][0])
