"""A user's rule and selection in real pods."""

from pathlib import Path
from typing import Any

import pytest

from metisfl import read_model

RULES = """
from metisfl.extensions import Aggregation, Instruction, Selection

class Growing(Aggregation):
    def aggregate(self, model, updates):
        assert [update.learner for update in updates] == ["a-1"]
        self.state["factor"] = self.state.get("factor", 1) * int(self.parameters["growth"])
        return {"w": model["w"] + self.state["factor"] * updates[0].change["w"]}

class Last(Selection):
    def select(self, candidates, count):
        return candidates[-count:]

class Apart(Aggregation):
    def instruct(self, learner):
        return Instruction(model={"a-0": "low", "a-1": "high"}[learner] if self.models else None)

    def aggregate(self, model, updates):
        if not self.models:
            self.models = {"low": {"w": model["w"] + 100}, "high": {"w": model["w"] + 200}}
        for update in updates:
            if update.model is not None:
                self.models[update.model] = {"w": self.models[update.model]["w"] + update.change["w"]}
        return model
"""


@pytest.mark.slow
def test_the_controller_runs_the_classes_of_its_config_map(tiny: Any) -> None:
    source = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "rules"}, "data": {"rules.py": RULES}}
    tiny.lab.apply(source)
    tiny.code("own-rule")
    tiny.start(
        "own-rule",
        {"replicas": 2},
        aggregation={"rule": "Custom", "custom": {"entrypoint": "rules:Growing", "parameters": {"growth": "10"}}},
        selection={"type": "Custom", "custom": {"entrypoint": "rules:Last", "learners": 1}, "minLearners": 2},
        controller={"sourceRef": {"name": "rules"}},
    )
    assert tiny.until_ended("own-rule", 2) == 10 + 100


@pytest.mark.slow
def test_pods_get_different_named_models(tiny: Any, tmp_path: Path) -> None:
    """Round 1 creates the models at 100 and 200, and each pod adds 1 to its own in rounds 2 and 3."""
    source = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "rules"}, "data": {"rules.py": RULES}}
    tiny.lab.apply(source)
    tiny.code("apart")
    tiny.start(
        "apart",
        {"replicas": 2},
        aggregation={"rule": "Custom", "custom": {"entrypoint": "rules:Apart", "minUpdates": 2}},
        termination={"maxRounds": 3},
        controller={"sourceRef": {"name": "rules"}},
    )
    assert tiny.until_ended("apart", 3) == (102 + 202) / 2

    file = tmp_path / "model.safetensors"
    assert "choose one of high, low" in tiny.lab.metisfl("model", "get", "apart", "-o", str(file))
    for name, expected in (("low", 102), ("high", 202), ("global", 0)):
        file = tmp_path / f"{name}.safetensors"
        printed = tiny.lab.metisfl("model", "get", "apart", "--model", name, "-o", str(file))
        assert file.exists(), printed
        assert read_model(file)["w"].tolist() == [expected]
