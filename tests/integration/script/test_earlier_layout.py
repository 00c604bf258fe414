"""A federation that began when parameters were found by their names continues with its layout."""

import asyncio
from dataclasses import replace

import pytest

from metisfl_learner import TaskCancelled
from metisfl_learner.exits import FatalError
from tests.support.in_process import controller, federation, learn

pytest.importorskip("torch")


def test_an_upgraded_learner_continues_and_another_model_is_still_refused(tmp_path):
    from torch.distributed.algorithms._checkpoint.checkpoint_wrapper import checkpoint_wrapper

    from metisfl_learner.adapters.torch import TorchLearner
    from tests.support.renamed_parameters import DATA, network

    learners, running = [], []

    class Upgraded(TorchLearner):
        def __init__(self, context):
            super().__init__(context, network(checkpoint_wrapper), DATA, (-DATA[0], DATA[1]), send="trainable")
            learners.append(self)

    class Earlier(Upgraded):
        def __init__(self, context):
            super().__init__(replace(context, earlier_layout=True))

        def train(self, weights, task):
            if task.round == 2:
                running[0].get_loop().call_soon_threadsafe(running[0].cancel)
                raise TaskCancelled
            return super().train(weights, task)

    class Other(TorchLearner):
        def __init__(self, context):
            super().__init__(context, network(checkpoint_wrapper).double(), DATA, send="trainable")

        def check_one_batch(self):
            pass

    async def run(learner_class):
        async with controller(tmp_path, federation(1, 3)) as addresses:
            running.append(asyncio.create_task(learn(addresses["grpc"], 0, learner_class, tmp_path)))
            await running[-1]

    with pytest.raises(asyncio.CancelledError):  # The site is shut down in round 2.
        asyncio.run(run(Earlier))
    # The names that release 0.3.0 declares for this model.
    statistics = ["0.1.running_mean", "0.1.running_var", "0.1.num_batches_tracked"]
    assert learners[0].not_trainable == ["0.0.weight", "0.0.bias", "0.1.weight", "0.1.bias", *statistics]
    with pytest.raises(FatalError, match="another layout"):
        asyncio.run(run(Other))
    asyncio.run(run(Upgraded))
    assert [each.not_trainable for each in learners[1:]] == [statistics, learners[0].not_trainable]
    assert learners[-1].context.timeline.now.version == 3
