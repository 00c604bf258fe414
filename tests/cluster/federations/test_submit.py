"""A project with a subpackage, a settings file and a requirement, from its folder to a model."""

import base64
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import save_file

import metisfl
from metisfl.user_code.kept_code import CodeHistory
from metisfl.wire.model_files import read_model
from tests.cluster.image_pods import pod, service
from tests.support import kept_script
from tests.support.package_index import write_wheel

LEARNER = """
import json
import scales, units
from clinic.models import tiny

with open("settings.json") as file:
    tiny.STEP = json.load(file)["step"] * float(scales.VERSION) * float(units.VERSION)
Clinic = tiny.Tiny
"""
FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: clinic}
spec:
  learner: {entrypoint: "learner:Clinic"}
  termination: {maxRounds: 2}
  learnerGroups: [{name: a}]
"""


def serve(lab: Any, image: str, index: Path) -> None:
    """The folder as a package index at http://index:8080."""
    wheels = {file.name: file for file in index.glob("*/*.whl")}
    content = {name: base64.b64encode(file.read_bytes()).decode() for name, file in wheels.items()}
    items = [{"key": name, "path": str(file.relative_to(index))} for name, file in wheels.items()]
    lab.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "index"}, "binaryData": content})
    lab.apply(service("index", "index"))
    command = ["python", "-m", "http.server", "--directory", "/index", "8080"]
    volumes = [{"name": "index", "configMap": {"name": "index", "items": items}}]
    mounts = [{"name": "index", "mountPath": "/index"}]
    lab.apply(pod("index", image, command, volumes=volumes, mounts=mounts, terminationGracePeriodSeconds=0))


def test_pods_run_the_project_with_the_versions_of_its_submission(
    restricted_lab: Any, images: Mapping[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pods' index has newer versions than this machine's."""
    folder, here, there = tmp_path / "clinic", tmp_path / "here", tmp_path / "there"
    files = {
        "federation.yaml": FEDERATION.replace('"learner:Clinic"', '"learner:Clinic", files: [settings.json]'),
        "learner.py": LEARNER,
        "clinic/models/tiny.py": Path(__file__).with_name("tiny.py").read_text(),
        "settings.json": '{"step": 5}',
        "requirements.txt": "--trusted-host index\nscales",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    for index, newer in ((here, []), (there, ["9.0"])):
        links = [write_wheel(index, "scales", version, "units", "numpy") for version in ("2.0", *newer)]
        links += [write_wheel(index, "units", version) for version in ("3.0", *newer)]
        if index is here:
            monkeypatch.setenv("PIP_FIND_LINKS", " ".join(map(str, links)))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    serve(restricted_lab, images["operator"], there)

    handle = metisfl.submit(folder, namespace=restricted_lab.namespace, index_url="http://index:8080")
    result = handle.wait(240, output=tmp_path / "out")
    assert result.model["w"].tolist() == [2 * 5 * 2.0 * 3.0]
    assert (result.rounds, list(result.metrics["w"])) == (2, [30.0, 60.0])
    assert result.report.is_file()
    # The download has the modules and settings that the learners used, and no other file of the project.
    history = CodeHistory.model_validate_json((tmp_path / "out" / "kept-code.json").read_bytes())
    code = history.copy_of(2).code
    assert code.files == {name: files[name].encode() for name in ("learner.py", "clinic/models/tiny.py")}
    assert code.settings == {"settings.json": files["settings.json"].encode()}
    assert history.digests_of(2) == {code.sha256}
    assert handle.status().state == "Complete"
    assert "round committed" in handle.logs()

    (folder / "settings.json").write_text('{"step": 7}')
    again = metisfl.submit(folder, namespace=restricted_lab.namespace, index_url="http://index:8080")
    with pytest.warns(UserWarning, match="this is the earlier result"):
        assert again.wait(60, output=tmp_path / "again").model["w"].tolist() == [60]
    handle.delete()


@pytest.mark.slow
def test_pods_keep_the_code_and_the_settings_of_a_script(restricted_lab: Any, tmp_path: Path) -> None:
    project = kept_script.write(tmp_path / "project", "python tools/train.py")
    handle = metisfl.submit(project, namespace=restricted_lab.namespace)
    handle.wait(240, output=tmp_path / "out")
    assert kept_script.predict_after_edits(project, tmp_path / "out") == kept_script.ANSWER
    handle.delete()


@pytest.mark.slow
def test_the_projects_initial_model_reaches_the_controller(restricted_lab: Any, tmp_path: Path) -> None:
    lab, folder = restricted_lab, tmp_path / "clinic"
    folder.mkdir()
    (folder / "federation.yaml").write_text(FEDERATION + "  initialModel: {from: File, file: base.safetensors}")
    (folder / "learner.py").write_text(Path(__file__).with_name("tiny.py").read_text() + "\nClinic = Tiny\n")
    save_file({"w": np.array([100], np.float32)}, folder / "base.safetensors")
    handle = metisfl.submit(folder, namespace=lab.namespace)
    assert handle.wait(240, output=tmp_path / "out").model["w"].tolist() == [102]
    assert "starting a pod" not in lab.metisfl("submit", str(folder))
    handle.delete()


WARD = """
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

class Clinic(Learner):
    def __init__(self, context):
        super().__init__(context)
        self.y = context.table(context.parameters["data"], held_out=0).train[1]
        self.train_examples = self.test_examples = len(self.y)

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + self.y.mean()}, examples=len(self.y))

    def evaluate(self, weights):
        return Evaluation(len(self.y), {"loss": abs(float(weights["w"][0]) - 4)})
"""
WARDS = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: wards}
spec:
  learner: {entrypoint: "learner:Clinic"}
  table: {columns: [{name: age}, {name: dose}], target: dose}
  privacy: {secureAggregation: {type: Masks}}
  evaluation: {best: {metric: loss, goal: Minimise}}
  termination: {maxRounds: 3}
  learnerGroups:
    - {name: a, parameters: {data: a.csv}}
    - {name: b, parameters: {data: b.csv}}
    - {name: c, parameters: {data: c.csv}}
"""


@pytest.mark.slow
def test_masked_tables_continue_and_the_result_has_statistics_and_the_best_version(
    restricted_lab: Any, tmp_path: Path
) -> None:
    """Each round adds the mean dose of all rows, which is 2."""
    (tmp_path / "federation.yaml").write_text(WARDS)
    (tmp_path / "learner.py").write_text(WARD)
    for site, rows, dose in (("a", 40, 1), ("b", 20, 2), ("c", 20, 4)):
        (tmp_path / f"{site}.csv").write_text("age,dose\n" + "".join(f"{age},{dose}\n" for age in range(rows)))
    for rounds in (3, 5):
        overrides = {"termination.maxRounds": rounds}
        handle = metisfl.submit(tmp_path, include=["*.csv"], overrides=overrides, namespace=restricted_lab.namespace)
        result = handle.wait(280, output=tmp_path / "out")
        assert read_model(result.final_model_file)["w"].tolist() == pytest.approx([2 * rounds], abs=1e-3)
        assert result.model["w"].tolist() == pytest.approx([4], abs=1e-3)
        assert result.best is not None
        assert result.best.version == 2
        assert not [warning for warning in result.warnings if "CodeChanged" in str(warning)]
        downloaded = json.loads((result.folder / "summary.json").read_text())["statistics"]
        assert downloaded == json.loads(restricted_lab.metisfl("statistics", "wards", "--json"))
    handle.delete()


STUDY = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: study}
spec:
  table: {columns: [{name: age}, {name: dose}]}
  analyses:
    - {name: line, type: Glm, family: Gaussian, outcome: dose, terms: [age]}
    - {name: total, type: Custom, entrypoint: "total:Total", columns: [age]}
  privacy: {secureAggregation: {type: Masks}}
  learnerGroups:
    - {name: a, parameters: {data: a.csv}}
    - {name: b, parameters: {data: b.csv}}
    - {name: c, parameters: {data: c.csv}}
"""
TOTAL = """
from metisfl.extensions import Analysis, Question

class Total(Analysis):
    def first(self):
        return Question()

    def contribute(self, rows, question):
        return {"age": rows["age"].sum()}

    def step(self, question, totals):
        return dict(totals)
"""


@pytest.mark.slow
def test_pods_run_analyses_without_learner_code(restricted_lab: Any, tmp_path: Path) -> None:
    """Each age has the doses of twice the age plus 0, 1 and 2, one at each site. The addition varies within a site,
    because it would otherwise name the site, and the model would be withheld."""
    (tmp_path / "federation.yaml").write_text(STUDY)
    (tmp_path / "total.py").write_text(TOTAL)
    for offset, site in enumerate("abc"):
        rows = "".join(f"{age},{2 * age + (age + offset) % 3}\n" for age in range(20))
        (tmp_path / f"{site}.csv").write_text(f"age,dose\n{rows}")
    handle = metisfl.submit(tmp_path, include=["*.csv"], namespace=restricted_lab.namespace)
    results = json.loads((handle.wait(280, output=tmp_path / "out").folder / "results.json").read_text())
    assert [term["estimate"] for term in results["line"]["terms"]] == pytest.approx([1, 2])
    assert results["total"]["values"] == {"age": 3 * 190}
    assert json.loads(restricted_lab.metisfl("results", "study", "--json")) == results
    handle.delete()
