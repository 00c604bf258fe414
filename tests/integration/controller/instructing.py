"""Rules that instruct learners, and learners whose results can be computed by hand."""

import numpy as np

from metisfl.extensions import Aggregation, Instruction, Selection
from metisfl_learner import Evaluation, Learner, TrainingResult


def ordinal(learner):
    return int(learner.rpartition("-")[2])


class Parity(Aggregation):
    """Sites 0 and 1 have their own models, which round 1 creates at 100 and 200. Others have the global one."""

    def instruct(self, learner):
        name = {"site-0": "even", "site-1": "odd", "judge-0": "odd"}.get(learner)
        values = {"step": ordinal(learner) + 1, "round": self.round, "seen": self.state.get("seen", np.zeros(0))}
        return Instruction(name if self.models else None, values)

    def aggregate(self, model, updates):
        self.state["seen"] = np.append(self.state.get("seen", []), [update.values["start"] for update in updates])
        self.state["last"] = max(ordinal(update.learner) for update in updates)
        if not self.models:
            self.models = {"even": {"w": model["w"] + 100}, "odd": {"w": model["w"] + 200}}
        for update in updates:
            if update.model is not None:
                self.models[update.model]["w"] = self.models[update.model]["w"] + update.change["w"]
        return model


class NextSite(Selection):
    def select(self, candidates, count):
        return [candidates[(self.state.get("last", -1) + 1) % len(candidates)]]


class UnknownModel(Parity):
    def instruct(self, learner):
        return Instruction("missing" if self.round == 2 else None, {"step": 1})


class TooManyValues(Parity):
    def instruct(self, learner):
        return Instruction(values={"large": np.zeros(1 << 20, np.uint8)})


class ChangesItsState(Parity):
    def instruct(self, learner):
        self.state["calls"] = 1


class BadName(Parity):
    def aggregate(self, model, updates):
        self.models["../up"] = model
        return model


class NotFinite(Parity):
    def aggregate(self, model, updates):
        self.models["one"] = {"w": model["w"] * np.nan}
        return model


class Mean(Aggregation):
    def aggregate(self, model, updates):
        return {"w": model["w"] + np.mean([update.change["w"] for update in updates], axis=0)}


class ReadsValues(Aggregation):
    def aggregate(self, model, updates):
        return {"w": model["w"] + updates[0].values.get("start", 0)}


class Stepper(Learner):
    """Adds the rule's step to the weights, and keeps its own number in a buffer. The loss is lowest in version 2."""

    train_examples = test_examples = 1
    not_trainable = ("site",)

    def initial_weights(self):
        return {"w": np.zeros(4, np.float32), "site": np.zeros(1, np.float32)}

    def train(self, weights, task):
        site = np.full(1, ordinal(self.context.learner_id), np.float32)
        trained = {"w": weights["w"] + np.float32(task.values.get("step", 1)), "site": site}
        return TrainingResult(trained, examples=1, values={"start": weights["w"][0]})

    def evaluate(self, weights):
        values = self.context.values
        metrics = {"w": weights["w"][0], "seen": np.sum(values.get("seen", 0)), "loss": abs(values.get("round", 0) - 3)}
        return Evaluation(1, metrics)


class WithFrozen(Stepper):
    def frozen_weights(self):
        return {"base": np.arange(3.0)}
