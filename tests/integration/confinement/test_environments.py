"""Two studies with different releases of one package run at a confined site at the same time."""

import json
import shutil
import sys
from contextlib import closing

import httpx
import pytest
from safetensors.numpy import load_file

import metisfl
from metisfl_coordinator.attendance import document_of, members_of
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_site.confinement.probe import probe
from tests.support.consortium import Consortium
from tests.support.environments import build_environment, packages_of
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux confines")

SITE = "site-a"
LEARNER = """
import json
import subprocess
import time
from pathlib import Path

import numpy as np
import tiny

from metisfl_learner import Evaluation, Learner, NewExample, Predictor, TrainingResult


def can_read(file):
    try:
        return bool(Path(file).read_text())
    except OSError:
        return False


class Mean(Learner):
    train_examples = test_examples = 20

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        child = subprocess.check_output(["python", "-c", "import tiny; print(tiny.VERSION, end='')"], text=True)
        readable = [can_read(file) for file in json.loads(self.context.parameters["packages"])]
        Path("seen").write_text(json.dumps([child, readable]))
        Path("training").touch()
        while not Path("continue").exists():
            time.sleep(0.05)
        return TrainingResult({"w": weights["w"] + np.float32(tiny.VERSION)}, examples=20)

    def evaluate(self, weights):
        return Evaluation(20, {"loss": 1.0})

    @classmethod
    def create_predictor(cls, trained):
        factor = trained.weights["w"][0] * float(tiny.VERSION)
        read = lambda path: [NewExample(line, float(line), 0) for line in path.read_text().split()]
        return Predictor(lambda values: factor * np.array(values), read=read)
"""


def test_each_study_trains_and_predicts_with_its_own_release_of_a_package(tmp_path):
    versions = {"old": "2.0", "new": "3.0"}
    pythons = {name: build_environment(tmp_path / "envs" / name, tiny=versions[name]) for name in versions}
    packages = [str(packages_of(tmp_path / "envs" / name) / "tiny.py") for name in versions]
    environments = {name: {"python": str(python)} for name, python in pythons.items()}
    gaps = sorted(map(str, probe().gaps))
    with closing(Consortium(tmp_path, [SITE])) as group:
        (group.project / "learner.py").write_text(LEARNER)
        group.edit(SITE, lambda spec: spec.update(confinement="Required", acceptedGaps=gaps, environments=environments))
        group.serve(SITE)
        learner = {"entrypoint": "learner:Mean", "dataset": "values", "parameters": {"packages": json.dumps(packages)}}
        runs = [
            group.run(name, learner=learner | {"environment": name}, termination={"maxRounds": 1}) for name in versions
        ]
        for name in versions:
            group.approve_everywhere(name, group.offer(name))

        work = {name: group.place(SITE, name) / "work" for name in versions}
        group.until(lambda: all((folder / "training").exists() for folder in work.values()), "both studies train")
        for name, folder in work.items():
            readable = [other == name or "Files" in gaps for other in versions]
            assert json.loads((folder / "seen").read_text()) == [versions[name], readable]
            (folder / "continue").touch()
        assert [run.wait(HANG_SECONDS) for run in runs] == [0, 0], group.logs()
        for name in versions:
            group.until_state(SITE, name, "ended")
            assert load_file(tmp_path / name / "model.safetensors")["w"] == [float(versions[name])]
            assert group.ledger(SITE, name, "terms")[0]["confinement"].startswith("confined")
        group.site(SITE, "clean")

    (data := tmp_path / "new.txt").write_text("1\n2\n")
    old, new = (group.place(SITE, name) for name in versions)
    assert list(metisfl.predict(old, data).columns["prediction"]) == [4, 8]
    with metisfl.load(new) as model:
        assert list(model.predict(data).columns["prediction"]) == [9, 18]

    (new / "model-confinement.json").unlink()
    group.metisfl("predict", new, data, "-o", tmp_path / "unconfined.csv")
    assert [line.split(",")[-1] for line in (tmp_path / "unconfined.csv").read_text().split()[1:]] == ["9.0", "18.0"]
    shutil.rmtree(tmp_path / "envs" / "new")
    assert "and is gone; restore it" in group.metisfl("predict", new, data, status=1)


def test_the_coordinator_learns_that_sites_lack_the_environment(tmp_path):
    with closing(Consortium(tmp_path, ["declines", "refuses"])) as group, httpx.Client() as connections:
        group.edit("refuses", lambda spec: spec.update(environments={"one": {"python": sys.executable}}))
        group.run("study", learner={"entrypoint": "learner:Mean", "dataset": "values", "environment": "one"})
        group.offer("study")
        for name in group.names:
            group.site(name, "list")
        group.site("declines", "decline", "study")
        group.site("refuses", "approve", "study", group.study("refuses", "study").offer.short_digest)
        group.edit("refuses", lambda spec: spec.pop("environments"))
        for name in group.names:
            group.serve(name)
        run = RunFolder(tmp_path / "study")

        def told():
            document = document_of(run, connections)
            learners = document.learners if document else ()
            return {each.group for each in learners if "this site has no usable environment one" in each.message}

        group.until(lambda: told() == {*group.names}, "the controller has both errors")
        assert {name for name, member in members_of(run).items() if member.has_declined} == {"declines-0"}
        group.until_state("refuses", "study", "refused")
        assert not group.imports.exists()
