"""`metisfl run` with encrypted models."""

import json
from functools import partial
from pathlib import Path

import numpy as np
import pytest

from metisfl import RunError, read_model, run
from metisfl.encryption.files import is_encrypted
from metisfl.encryption.keys import contains_key
from tests.integration.local.aggregated import federation
from tests.integration.local.continued import result
from tests.support.local_runs import Starter

every_scheme = pytest.mark.parametrize("scheme", ["privacy.secureAggregation.type=Ckks", "topology.type=Swarm"])


@pytest.mark.slow
@every_scheme
def test_digits_are_learned(start_real: Starter, scheme: str) -> None:
    start_real.file.write_text((Path(__file__).parents[3] / "examples/digits/federation.yaml").read_text())
    ended = result(start_real, "--set", scheme, "--set", "termination.targetMetric.atLeast=0.95")
    assert (ended["reason"], ended["warnings"]) == ("TargetMetricReached", [])


@pytest.mark.slow
@every_scheme
def test_a_run_keeps_its_key_outside_of_its_folder_and_resumes_with_it(start_real: Starter, scheme: str) -> None:
    start_real.file.write_text(federation({"name": "a", "replicas": 3}, rounds=1))
    folder, longer = start_real.folder, ("--set", "termination.maxRounds=2")
    assert result(start_real, "--set", scheme)["complete"]

    (folder / "out-model.key").rename(folder / "moved.key")
    code, _, err = start_real("--resume", "--set", scheme, *longer).finish()
    assert code == 2
    assert "name their model key with --key" in " ".join(err.split())

    resumed = result(start_real, "--resume", "--set", scheme, *longer, "--key", "moved.key")
    clear = result(start_real, *longer, output="clear")
    assert (resumed["complete"], resumed["rounds"]) == (True, 2)
    for name, values in read_model(clear["model"]).items():
        np.testing.assert_allclose(read_model(resumed["model"])[name], values, rtol=0, atol=1e-6)
    assert is_encrypted(folder / "out" / "models" / "v000002.safetensors")
    assert not any(contains_key(file.read_bytes()) for file in (folder / "out").rglob("*") if file.is_file())


KEY_MOVER = """
import os

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult


class KeyMover(Learner):
    train_examples, test_examples = 1, 0

    def initial_weights(self):
        return {"w": np.zeros(2, np.float32)}

    def train(self, weights, task):
        os.rename(os.environ["METISFL_MODEL_KEY_FILE"], "moved.key")
        return TrainingResult({"w": weights["w"] + 1}, examples=1)

    def evaluate(self, weights):
        return Evaluation(0, {})
"""


def test_a_run_is_not_complete_until_its_model_is_decrypted(start_real: Starter) -> None:
    start_real.file.write_text(federation({"name": "a"}, rounds=1))
    start_real.file.with_name("mover.py").write_text(KEY_MOVER)
    overrides = {"topology.type": "Swarm", "learner.entrypoint": "mover:KeyMover"}
    code, out, _ = start_real(*(f"--set={path}={value}" for path, value in overrides.items())).finish()
    assert code == 1
    assert "FedAvg, swarm;" in out
    assert "ModelNotSaved: model.safetensors could not be saved: cannot read the model key" in out

    resume = partial(run, start_real.file, overrides=overrides, output=start_real.folder / "out", resume=True)
    with pytest.raises(RunError, match="name their model key"):
        resume()
    assert resume(key=str(start_real.folder / "moved.key")).model["w"].tolist() == [1, 1]
    summary = json.loads((start_real.folder / "out" / "summary.json").read_text())
    assert {model["version"]: model["encrypted"] for model in summary["models"]} == {0: False, 1: True}
