"""The project of the compared jobs: a logistic regression on a table."""

import numpy as np
from sklearn.linear_model import LogisticRegression

from metisfl_learner import Predictor
from metisfl_learner.adapters.sklearn import SklearnLearner, load_model


class HospitalLearner(SklearnLearner):
    """An example policy allows this name."""

    def __init__(self, context):
        table = context.table(context.parameters["data"], held_out=0.3)
        metrics = ["auc", "confusion_matrix", "precision", "recall"]
        model = LogisticRegression(C=1.0)  # The last release reads C in private training.
        super().__init__(context, model, table.train, table.test, [0, 1], pooled_metrics=metrics)

    @classmethod
    def create_predictor(cls, trained):
        model = load_model(LogisticRegression(), trained.weights, np.zeros((1, len(trained.features))), [0, 1])
        return Predictor(model.predict_proba)
