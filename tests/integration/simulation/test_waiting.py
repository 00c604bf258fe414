"""With protocol Asynchronous, a slow site neither fakes a plateau nor makes the others waste their privacy budgets."""

import pytest

import metisfl
from tests.integration.simulation.commands import Project

pytestmark = pytest.mark.slow

LEARNERS = """
import numpy as np
from metisfl_learner.adapters.numpy import NumpyLearner

class Approaching(NumpyLearner):
    def __init__(self, context):
        x, y = np.random.default_rng(context.partition.index).normal(size=(330, 1)), np.zeros(330)
        super().__init__(context, {"w": np.zeros(1)}, (x[:300], y[:300]), (x[300:], y[300:]))

    def gradient(self, weights, x, y):
        return {"w": weights["w"] - 1}

    def measure(self, weights, x, y):
        return {"loss": float((1 - weights["w"][0]) ** 2)}

class Walking(Approaching):
    def gradient(self, weights, x, y):
        return {"w": -np.ones(1)}
"""
GROUPS = [{"name": "fast", "replicas": 2, "storage": {}}, {"name": "slow", "storage": {}}]
POPULATION = {"groups": [{"name": "fast", "batchSeconds": 1}, {"name": "slow", "batchSeconds": 15}]}


def simulated(folder, learner, **spec):
    """The JSON result, and the model's only weight."""
    folder.mkdir()
    (folder / "sites.py").write_text(LEARNERS)
    spec = {"learnerGroups": GROUPS, "training": {"batchSize": 100}, "termination": {"maxRounds": 1000}} | spec
    project = Project.create(folder, POPULATION, learner={"entrypoint": f"sites:{learner}"}, **spec)
    return project.simulate("run", "--workers", "1"), metisfl.read_model(folder / "run" / "model.safetensors")["w"][0]


def test_a_plateau_is_one_of_the_training(tmp_path):
    plateau = {"metric": "loss", "goal": "Minimise", "minDelta": "0.001", "rounds": 10, "source": "Evaluators"}
    result, w = simulated(
        tmp_path / "run",
        "Approaching",
        protocol={"type": "Asynchronous"},
        termination={"maxRounds": 1000, "plateau": plateau},
        learnerGroups=[*GROUPS, {"name": "judge", "role": "Evaluator"}],
    )
    assert result["reason"] == "Plateau"
    assert w > 0.97


@pytest.mark.parametrize("rule", ["FedAvg", "FedRec"])
def test_a_budget_pays_for_as_much_training_as_with_rounds(tmp_path, rule):
    privacy = {"differentialPrivacy": {"epsilon": "3", "noiseMultiplier": "3"}}
    (rounds, expected), (result, distance) = (
        simulated(tmp_path / name, "Walking", protocol={"type": name}, privacy=privacy, aggregation={"rule": rule})
        for name in ("Synchronous", "Asynchronous")
    )
    assert (result["reason"], result["warnings"]) == ("PrivacyBudgetSpent", [])
    assert result["rounds"] == 3 * rounds["rounds"]
    assert distance > 0.9 * expected
    assert "noise multiplier 3\n" in result["text"]
