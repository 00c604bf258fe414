"""A small learner for simulations. Parameter `quirk` makes one of them misbehave."""

import errno
import importlib
import os
import time
from dataclasses import replace
from pathlib import Path

import numpy as np

from metisfl.extensions import Aggregation, Selection
from metisfl_learner import Capability, Evaluation, Learner, Reusable, TrainingResult
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.pooling import PooledMetrics

SEEDED_AT_IMPORT = np.random.default_rng(0)


class Client(NumpyLearner):
    """Linear regression. Client k has 10 · (k mod 5 + 1) training examples."""

    def __init__(self, context):
        index = context.partition.index
        quirk = context.parameters.get("quirk")
        self.quirk = quirk if index == context.integer("quirky", 1) else None
        rng = np.random.default_rng(index)
        x = rng.normal(size=(10 * (index % 5 + 1) + 5, 8)).astype(np.float32)
        y = x @ np.arange(8, dtype=np.float32) + np.float32(index % 3)
        weights = {"w": np.zeros(9 if self.quirk == "shape" else 8, np.float32)}
        if self.quirk == "seeded":
            weights["w"] += SEEDED_AT_IMPORT.random(8, np.float32)
        super().__init__(context, weights, (x[5:], y[5:]), (x[:5], y[:5]))
        self.trainings = 0
        if self.quirk == "size":
            self.train_examples = 1

    def gradient(self, weights, inputs, targets):
        return {"w": inputs.T @ (inputs @ weights["w"] - targets) / len(targets) + self.trainings}

    def measure(self, weights, inputs, targets):
        if self.quirk == "nan":
            return {"loss": float("nan")}
        if self.quirk == "blind" and weights["w"].any():
            raise ValueError("no luck")
        return {"loss": float(np.mean((inputs @ weights["w"] - targets) ** 2))}

    def train(self, weights, task):
        if self.quirk == "raise" or (self.quirk == "flaky" and task.round != 3):
            raise ValueError("no luck")
        if self.quirk == "size":
            return TrainingResult(weights, examples=20, batches=2)
        if self.quirk == "diverge" and task.round == 2:
            return replace(super().train(weights, task), weights={"w": np.full(8, np.inf, np.float32)})
        if self.quirk == "attribute":
            self.trainings += 1
        if self.quirk == "mark" and task.round == 3:
            Path(self.context.parameters["marker"]).touch()
        on_doomed_node = self.context.integer("blockBelow", -1) == os.getppid()
        if (on_doomed_node and task.round >= 3) or (self.quirk in ("exit", "block") and task.round == 3):
            self._misbehave_once(Path(self.context.parameters["marker"]))
        return super().train(weights, task)

    def _misbehave_once(self, marker):
        """A blocked task ends with its process."""
        if not marker.exists():
            marker.touch()
            os._exit(9) if self.quirk == "exit" else os.read(os.pipe()[0], 1)


class Kept(NumpyLearner, Reusable):
    """Its gradient counts its calls in a task, which would show a client that begins with another one's count."""

    def __init__(self, context):
        super().__init__(context, {"w": np.zeros(8, np.float32)})
        self.calls = {}

    def load_client(self):
        x = np.random.default_rng(self.context.partition.index).normal(size=(25, 8)).astype(np.float32)
        self.set_examples((x[5:], x[5:].sum(axis=1)), (x[:5], x[:5].sum(axis=1)))

    def gradient(self, weights, inputs, targets):
        calls = self.calls[self.round] = self.calls.get(self.round, 0) + 1
        return {"w": inputs.T @ (inputs @ weights["w"] - targets) / len(targets) + calls}

    def measure(self, weights, inputs, targets):
        return {"loss": float(np.mean((inputs @ weights["w"] - targets) ** 2))}

    def train(self, weights, task):
        self.round = task.round
        return super().train(weights, task)


class KeptWithTorch(Kept):
    """It uses PyTorch's generator without the adapter."""

    def __init__(self, context):
        super().__init__(context)
        self.torch = importlib.import_module("torch")
        self.torch.manual_seed(0)

    def load_client(self):
        x = self.torch.rand(5, 25, 8)[self.context.partition.index].numpy()
        self.set_examples((x[5:], x[5:].sum(axis=1)), (x[:5], x[:5].sum(axis=1)))


class Still(Client):
    """Has 100,000 parameters, more than a socket's buffer holds.
    It adds 100 to the first, and the others show the noise."""

    supports = (Capability.PRIVATE_TRAINING, Capability.SHARED_NOISE)

    def initial_weights(self):
        return {"w": np.zeros(100_000, np.float32)}

    def evaluate(self, weights):
        return super().evaluate({"w": np.zeros(8, np.float32)})  # Neither the steps nor the noise are a divergence.

    def train(self, weights, task):
        w = weights["w"].copy()
        if (privacy := task.privacy) is None:
            w[0] += 100
        elif privacy.is_shared:
            (batch,) = task.batches(self.train_examples)
            privacy.submit({"w": len(batch) * np.eye(1, len(w))[0]})
        else:
            for _ in task.batches(self.train_examples):
                w += privacy.noise(w.shape)
        return TrainingResult({"w": w}, examples=self.train_examples)


class Deciding(Learner):
    """Three quarters of its predictions are right."""

    supports, initial_weights, train = Still.supports, Still.initial_weights, Still.train
    train_examples, test_examples = 10, 400

    def evaluate(self, weights):
        pooled = PooledMetrics(["predictions"])
        pooled.add_decisions(np.arange(400) % 4 > 0, np.ones(400))
        return Evaluation(400, {"loss": 1.0}, sums=pooled.sums)


class Scoring(Still):
    """Reports the pooled metric auc."""

    def evaluate(self, weights):
        pooled = PooledMetrics(["auc"])
        pooled.add_probabilities([0, 0, 1, 1, 1], [0.1, 0.6, 0.4, 0.9, 0.7])
        return Evaluation(5, {}, sums=pooled.sums)


class Leaking(Still):
    """Its first try with a few examples changes the model."""

    seen = 0

    def check_one_batch(self):
        self.seen = 1000

    def initial_weights(self):
        return {"w": super().initial_weights()["w"] + self.seen}


class Momentum(Aggregation):
    def aggregate(self, model, updates):
        mean = np.mean([update.change["w"] for update in updates], axis=0)
        self.state["velocity"] = 0.5 * self.state.get("velocity", 0) + mean
        return {"w": model["w"] + self.state["velocity"]}


class BySize(Selection):
    def select(self, candidates, count):
        sizes = np.array([candidate.examples for candidate in candidates])
        return [candidates[k] for k in self.random.choice(len(sizes), count, replace=False, p=sizes / sizes.sum())]


class Compiled(Client):
    """Names its frozen tensor as adapters do, or with parameter `earlier` as they did in release 0.2."""

    def frozen_weights(self):
        earlier = "earlier" in self.context.parameters
        prefix = "_orig_mod." if earlier or self.context.wrapped_name else ""
        scales = {"base.weight.absmax": np.ones(1, np.float32)} if self.context.frozen_scales and not earlier else {}
        return {f"{prefix}base.weight": np.ones(2, np.float32), **scales}

    def load_frozen_weights(self, weights):
        raise AssertionError("all clients have the same")


class Exhausting(Selection):
    """Ends the controller's process without a traceback."""

    def select(self, candidates, count):
        os.write(2, b"the last words\n")
        os._exit(9)


class WithOwnBase(Client):
    """Each client begins with another frozen tensor, and reports the one that it has."""

    def __init__(self, context):
        super().__init__(context)
        self.base = np.full(1, context.partition.index + 1, np.float32)

    def frozen_weights(self):
        return {"base": self.base}

    def load_frozen_weights(self, weights):
        self.base = weights["base"].copy()

    def measure(self, weights, inputs, targets):
        return {"base": float(self.base[0])}


class SlowDisk(Momentum):
    """The write of version 2 waits until a worker trains on it. The process is then killed, or its disk is full."""

    def aggregate(self, model, updates):
        marker = Path(self.parameters["marker"])
        if self.round == 2 and not marker.exists():
            store = importlib.import_module("metisfl_controller.state.store")
            store.write_tensors = lambda *_: self._fail(marker)
        return super().aggregate(model, updates)

    def _fail(self, marker):
        while not marker.exists():
            time.sleep(0.01)
        if marker.name == "killed":
            os._exit(9)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
