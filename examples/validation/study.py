"""Trains at two hospitals, and validates at a third one, whose patients are older: python study.py

It writes three tables of invented patients to the current folder.
"""

import numpy as np
import pandas as pd
from sklearn.linear_model import SGDClassifier

import metisfl
from metisfl_learner.adapters.sklearn import SklearnLearner

TABLE = {"columns": [{"name": "age"}, {"name": "ill", "type": "Category", "values": ["0", "1"]}], "target": "ill"}
MEAN_AGES = {"north": 50, "south": 55, "west": 65}


class Hospital(SklearnLearner):
    def __init__(self, context):
        table = context.table(context.parameters["data"], fold=(int(context.parameters.get("fold", 0)), 3))
        model = SGDClassifier(loss="log_loss", alpha=float(context.parameters.get("alpha", 0.01)))
        super().__init__(context, model, table.train, table.test, [0, 1], pooled_metrics=["auc", "calibration"])


def run(sites, role="Learner", parameters=(), **spec):
    groups = [{"name": site, "role": role, "parameters": {"data": f"{site}.csv"}} for site in sites]
    spec |= {"learner": {"entrypoint": "study:Hospital", "parameters": dict(parameters)}, "learnerGroups": groups}
    spec |= {"table": TABLE, "termination": {"maxRounds": 3}}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "risk"}}
    return metisfl.run(head | {"spec": spec}, progress=False)


def validate(trained, sites):
    model = {"from": "File", "file": str(trained.model_file)}
    return run(sites, "Evaluator", {"table.evaluateOn": "all"}, initialModel=model)


if __name__ == "__main__":
    random = np.random.default_rng(0)
    for site, mean in MEAN_AGES.items():
        age = random.normal(mean, 10, 1000).round()
        ill = random.random(1000) < 1 / (1 + np.exp((58 - age) / 8))
        pd.DataFrame({"age": age, "ill": ill.astype(int)}).to_csv(f"{site}.csv", index=False)
    print(validate(run(["north", "south"]), ["west"]))
