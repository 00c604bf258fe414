"""Softmax regression on wines at sites where something goes wrong; parameter `site-N` names what."""

from typing import Any

import numpy as np
from sklearn.datasets import load_wine
from sklearn.metrics import roc_auc_score

from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights
from metisfl_learner.partitioning import held_out_split, iid


class OddLearner(Learner):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.trouble = context.parameters.get(context.learner_id, "")
        x, y = load_wine(return_X_y=True)
        split, partition = held_out_split(y), context.partition
        train = split.train[iid(len(split.train), partition.index, partition.count)]
        test = split.test[iid(len(split.test), partition.index, partition.count)]
        if self.trouble == "one class":
            test = test[y[test] == 0]
        x = ((x - x[split.train].mean(0)) / x[split.train].std(0)).astype(np.float32)
        self.x, self.y, self.test_x, self.test_y = x[train], np.eye(3)[y[train]], x[test], y[test]
        self.train_examples, self.test_examples = len(train), len(test)

    def initial_weights(self) -> Weights:
        return {"w": np.zeros((13, 3), np.float32), "b": np.zeros(3, np.float32)}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        w, b = weights["w"].copy(), weights["b"].copy()
        for batch in task.batches(len(self.x)):
            scores = np.exp(self.x[batch] @ w + b)
            error = scores / scores.sum(1, keepdims=True) - self.y[batch]
            if self.trouble == "bad round" and task.round == 2:
                error *= np.nan
            w -= task.learning_rate * self.x[batch].T @ error / len(batch)
            b -= task.learning_rate * error.mean(0)
        if self.trouble == "always" or (self.trouble == "bad round" and task.round == 3):
            raise KeyError("ward 7")
        metrics = {"gradient_noise": float("nan")} if self.trouble == "one class" else {}
        return TrainingResult({"w": w, "b": b}, len(self.x), metrics=metrics)

    def evaluate(self, weights: Weights) -> Evaluation:
        scores = self.test_x @ weights["w"] + weights["b"]
        metrics: dict[str, Any] = {"accuracy": (scores.argmax(1) == self.test_y).mean()}
        # Not defined where all examples are of one class; older releases of scikit-learn raise then.
        one_class = len(set(self.test_y)) == 1
        metrics["auc"] = float("nan") if one_class else roc_auc_score(self.test_y == 0, scores[:, 0])
        return Evaluation(len(self.test_y), metrics)
