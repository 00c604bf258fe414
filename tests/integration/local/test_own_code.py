"""A local run starts the user's code as a site does, and names what would make its numbers misleading."""

import json

import pytest

import metisfl
from metisfl_driver.local.python_api import definition_of
from tests.support import commands
from tests.support.last_value import LastValue

LEARNER = """
import json, os, sys
import numpy as np
from metisfl_learner.adapters.numpy import NumpyLearner

left_open = open(f"started-{os.getpid()}.json", "w")
json.dump({"arguments": sys.argv[1:], "hash": hash("label"), "ward": os.environ["WARD"]}, left_open)

class Site(NumpyLearner):
    def __init__(self, context):
        x = np.random.default_rng().permutation(400).reshape(-1, 1)
        super().__init__(context, {"w": np.zeros(1)}, (x[100:], x[100:]), (x[:100], x[:100]))

    def gradient(self, weights, x, y):
        return {"w": np.ones(1)}

    def measure(self, weights, x, y):
        return {"late": self.context.number("late", 0) if weights["w"][0] < -5 else 0}
"""


def test_replicas_that_split_one_table_without_a_seed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    (tmp_path / "unseeded.py").write_text(LEARNER)
    spec = {
        "learner": {"entrypoint": "unseeded:Site", "parameters": {"late": "1"}},
        "learnerGroups": [{"name": "site", "replicas": 2, "env": [{"name": "WARD", "value": "north"}]}],
        "termination": {"maxRounds": 2},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}, "spec": spec}

    with pytest.raises(metisfl.RunError, match="ExamplesShared: "):
        metisfl.run(federation, output="stopped", progress=False)
    for file in tmp_path.glob("started-*.json"):
        file.unlink()

    spec["accept"] = ["ExamplesShared", "HeldOutExamplesTrained"]
    first = metisfl.run(federation, output="out", overrides={"training.learningRate": "0.3"}, progress=False)
    assert {each.reason for each in first.warnings} == set(spec["accept"])
    one, other = (json.loads(file.read_text()) for file in tmp_path.glob("started-*.json"))
    assert one.pop("hash") != other.pop("hash")
    assert one == other == {"arguments": [], "ward": "north"}

    second = metisfl.run(federation, output="out", overrides={"termination.maxRounds": 3}, resume=True, progress=False)
    warnings = {each.reason: each.message for each in second.warnings}
    assert "SplitChanged" in warnings
    assert warnings["SettingsChanged"] == "from round 3, training.learningRate is 0.05 instead of 0.3"
    assert warnings["SettingsChanged"] in second.summary
    assert warnings["SettingsChanged"] in second.report.read_text()


WITH_WORKERS = """
import multiprocessing, os
import numpy as np
from metisfl_learner.adapters.numpy import NumpyLearner

IMPORTER = os.getpid()

def has_imported():
    return IMPORTER == os.getpid()

class Site(NumpyLearner):
    def __init__(self, context):
        x = np.arange(40.0).reshape(-1, 1)
        super().__init__(context, {"w": np.zeros(1)}, (x[20:], x[20:]), (x[:20], x[:20]))

    def gradient(self, weights, x, y):
        with multiprocessing.Pool(1) as workers:
            assert not workers.apply(has_imported)
        return {"w": np.ones(1)}

    def measure(self, weights, x, y):
        return {"w": weights["w"][0]}
"""


@pytest.mark.parametrize("command", ["run", "simulate"])
def test_the_workers_of_a_learner_do_not_import_its_module_again(command, tmp_path):
    (tmp_path / "with_workers.py").write_text(WITH_WORKERS)
    spec = {
        "learner": {"entrypoint": "with_workers:Site"},
        "learnerGroups": [{"name": "site"}],
        "termination": {"maxRounds": 1},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}, "spec": spec}
    (tmp_path / "federation.yaml").write_text(json.dumps(federation))
    # A forked command would not have Python's default way to start a process.
    done = commands.run([command, ".", "--output", "out"], tmp_path, forked=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_class_needs_no_entrypoint():
    spec = {"learnerGroups": [{"name": "site"}]}
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}, "spec": spec}
    entrypoint = definition_of(federation, LastValue, {}).federation.spec.learner.entrypoint
    assert entrypoint.endswith(":LastValue")
