"""A site predicts with the model that it has received, and its code stays confined."""

import shutil
import sys
from contextlib import closing

import pytest

import metisfl
from metisfl_site.confinement.probe import probe
from tests.support.consortium import Consortium
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux confines")

LEARNER = """
from pathlib import Path

import numpy as np

from metisfl_learner import Evaluation, Learner, NewExample, Predictor, TrainingResult


class Mean(Learner):
    train_examples = test_examples = 20

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, examples=20)

    def evaluate(self, weights):
        return Evaluation(20, {"loss": float(abs(weights["w"][0] - 2))})

    @classmethod
    def create_predictor(cls, trained):
        print("this is no prediction")
        try:
            Path(trained.parameters["outside"]).touch()
        except OSError:
            pass
        factor = trained.weights["w"][0] * int(trained.parameters["factor"])
        read = lambda path: [NewExample(line, float(line), 20 * float(line)) for line in path.read_text().split()]
        return Predictor(lambda values: factor * np.array(values), read=read)
"""


def test_the_result_and_its_code_are_used_after_a_study_and_after_a_join(tmp_path):
    outside, new = tmp_path / "outside", tmp_path / "new.txt"
    new.write_text("1\n2\n")
    gaps = sorted(map(str, probe().gaps))
    with closing(Consortium(tmp_path, ["served", "confined", "plain"], {"metrics": []})) as group:
        (group.project / "learner.py").write_text(LEARNER)
        group.edit("served", lambda spec: spec.update(confinement="Required", acceptedGaps=gaps))
        group.serve("served")
        parameters = {"factor": "10", "outside": str(outside)}
        group.run(
            "one",
            learner={"entrypoint": "learner:Mean", "dataset": "values", "parameters": parameters},
            evaluation={"best": {"metric": "loss", "goal": "Minimise"}, "localBaseline": True},
        )
        group.offer("one")
        group.approve("served", "one", group.study("served", "one").offer.short_digest)
        folder, absent = group.place("served", "one"), tmp_path / "absent"
        group.until((folder / "kept-code.json").exists, "the learner has started")
        absent.mkdir()
        for file in folder.glob("*.json"):
            shutil.copy(file, absent)

        def start(site, output):
            options = ["--confine", *(f"--accept-gap={gap}" for gap in gaps)] if site == "confined" else []
            places = [f"--state-dir={tmp_path / site / 'state'}", f"--output={tmp_path / site / output}"]
            return group.start(
                site, "join", tmp_path / "one/bundles" / f"{site}.yaml", "--allow-plain-updates", *places, *options
            )

        stopped = start("confined", "stopped")
        group.until((tmp_path / "confined/state/published/kept-code.json").exists, "the learner has joined")
        stopped.terminate()
        stopped.wait(HANG_SECONDS)
        for site in ("plain", "confined"):
            (tmp_path / site / "out").mkdir(parents=True)
            (tmp_path / site / "out" / "model.safetensors").write_text("of another study")
        joins = [start("plain", "out"), start("confined", "out")]
        assert [join.wait(HANG_SECONDS) for join in joins] == [0, 0], group.logs()
        assert [file.read_text() for file in tmp_path.glob("*/out/earlier-*/*")] == ["of another study"] * 2
        group.until_state("served", "one", "ended")
        group.until((tmp_path / "one" / "best.safetensors").exists, "the run has saved its result")

        gain = "on your 20 held-out examples: loss 0 together (version 2), 0 alone (round 2)"
        assert gain in (tmp_path / "confined.log").read_text()
        assert gain in group.site("served", "show", "one")
        group.site("served", "clean", "one")
        (group.project / "learner.py").unlink()
        assert "without the site's confinement" in group.metisfl("model", "export", folder, "-o", "x", status=2)

    assert list(metisfl.predict(folder, new).columns["prediction"]) == [20, 40]
    for missed_the_end in (absent, tmp_path / "confined" / "stopped"):
        shutil.copy(tmp_path / "one" / "best.safetensors", missed_the_end)
        assert list(metisfl.predict(missed_the_end, new).columns["prediction"]) == [20, 40]
    assert metisfl.evaluate(tmp_path / "confined" / "out", new).metrics["rmse"] == 0
    other = tmp_path / "other.txt"
    other.write_text("3\n")
    with metisfl.load(folder) as model:
        assert [list(model.predict(file).columns["prediction"]) for file in (new, other)] == [[20, 40], [60]]
    assert outside.exists() == ("Files" in gaps)
    assert list(metisfl.predict(tmp_path / "plain" / "out", new).columns["prediction"]) == [20, 40]
    assert outside.exists()
