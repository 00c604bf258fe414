"""Each site with personal tensors ends with a complete model, which has the metrics that the run reports."""

import numpy as np
import pytest

import metisfl

DATA = """
import numpy as np, torch

def data(site):
    x = torch.from_numpy(np.random.default_rng(site).normal(size=(64, 3)).astype("float32"))
    return x, (2 * site - 1) * x[:, :1] + site

def network():
    torch.manual_seed(0)
    return torch.nn.Sequential(torch.nn.Linear(3, 4), torch.nn.Linear(4, 1))
"""
LEARNER = """
from metisfl_learner.adapters.torch import TorchLearner

class Site(TorchLearner):
    def __init__(self, context):
        x, y = data(context.partition.index)
        super().__init__(context, network(), (x[16:], y[16:]), (x[:16], y[:16]), torch.nn.MSELoss(), send=["0.*"])
"""
SCRIPT = """
from metisfl_learner import script

x, y = data(script.context().partition.index)
model, loss = network(), torch.nn.MSELoss()
optimizer = torch.optim.SGD(model.parameters(), 0.1)
evaluate = torch.no_grad()(lambda: {"loss": loss(model(x[:16]), y[:16])})
for _ in script.rounds(model, examples=48, test_examples=16, evaluate=evaluate, send=["0.*"], keep=[optimizer]):
    optimizer.zero_grad()
    loss(model(x[16:]), y[16:]).backward()
    optimizer.step()
"""


def held_out_loss(model, site):
    x = np.random.default_rng(site).normal(size=(64, 3))[:16]
    outputs = (x @ model["0.weight"].T + model["0.bias"]) @ model["1.weight"].T + model["1.bias"]
    return np.mean((outputs - (2 * site - 1) * x[:, :1] - site) ** 2)


@pytest.mark.parametrize(
    ("code", "learner"),
    [(LEARNER, {"entrypoint": "own_heads:Site"}), (SCRIPT, {"command": ["python", "own_heads.py"]})],
    ids=["class", "script"],
)
def test_the_complete_models_have_the_reported_loss(tmp_path, monkeypatch, code, learner):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "own_heads.py").write_text(DATA + code)
    spec = {
        "learner": learner,
        "learnerGroups": [{"name": "site", "replicas": 2}],
        # The target is reached by a version after which the sites have already trained again.
        "termination": {"maxRounds": 30, "targetMetric": {"name": "loss", "atMost": "0.8"}},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}, "spec": spec}

    result = metisfl.run(federation, output="out", progress=False)

    files = [f"out/learners/site-{site}/published/personal.safetensors" for site in (0, 1)]
    losses = [held_out_loss(metisfl.read_model(file), site) for site, file in enumerate(files)]
    assert np.mean(losses) == pytest.approx(np.nanmin(result.metrics["loss"]), rel=1e-5)
    assert list(metisfl.read_model("out/model.safetensors")) == ["0.weight", "0.bias"]
    assert all(file in result.summary for file in files)
    assert not result.warnings
